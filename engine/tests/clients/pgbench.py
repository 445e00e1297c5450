"""pgbench against one node and against PostgreSQL, in turns. It is a benchmark, and CI does not run it.

Usage: python pgbench.py PATH_OF_SEEDBED FOLDER_OF_POSTGRES_PROGRAMS [CLIENTS]
"""

import contextlib
import os
import pathlib
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import types

from cluster import Cluster, free_ports, until

ROWS, PAIRS, SECONDS = 100_000, 3, 1

SETUP = [
    "CREATE TABLE stock (k BIGINT PRIMARY KEY, n INT, v TEXT)",
    "CREATE TABLE log (k BIGINT PRIMARY KEY, n INT, v TEXT)",
    f"INSERT INTO stock SELECT k, k % 1000, repeat('x', 50) FROM generate_series(1, {ROWS}) AS series(k)",
]

SCRIPTS = {
    "read": f"\\set k random(1, {ROWS})\nSELECT n, v FROM stock WHERE k = :k;\n",
    "insert": f"\\set k random(1, {2**62})\nINSERT INTO log VALUES (:k, 1, '{'x' * 50}');\n",
}

CASES = [("read", "simple"), ("read", "extended"), ("read", "prepared"), ("insert", "simple"), ("insert", "prepared")]


def run(*line, **settings):
    return subprocess.run(line, check=True, capture_output=True, text=True, **settings).stdout


def cpu_seconds(pid):
    """Of a process and its children, also those that have ended."""
    # A backend that ends during the count would be missed.
    time.sleep(0.2)
    ticks = 0
    for file in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = file.read_text().rpartition(")")[2].split()
            if pid in (int(file.parent.name), int(fields[1])):
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def start_postgres(programs, stack):
    """With its default settings, so a commit waits for fdatasync. Returns its process id and its connection string."""
    folder, (port,) = stack.enter_context(tempfile.TemporaryDirectory()), free_ports(1)
    settings = {"cwd": folder}
    # PostgreSQL refuses to run as root.
    if os.geteuid() == 0:
        shutil.chown(folder, "nobody")
        settings["user"] = "nobody"
    run(programs / "initdb", "--no-sync", "--auth=trust", "--username=bench", "data", **settings)
    line = [programs / "postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", ""]
    server = stack.enter_context(subprocess.Popen(line, stderr=subprocess.DEVNULL, **settings))
    stack.callback(server.terminate)
    return server.pid, f"host=127.0.0.1 port={port} user=bench dbname=postgres"


def measure(programs, server, script, mode, clients):
    """Statements per second, and per CPU second of the server."""
    (pid, dsn), flags = server, [f"--protocol={mode}", f"--client={clients}", f"--time={SECONDS}"]
    before = cpu_seconds(pid)
    report = run(programs / "pgbench", "--no-vacuum", "--file=-", *flags, dsn, input=SCRIPTS[script])
    count = int(re.search(r"actually processed: (\d+)", report)[1])
    return float(re.search(r"tps = ([\d.]+)", report)[1]), count / (cpu_seconds(pid) - before)


def main(program, programs, clients="1"):
    programs = pathlib.Path(programs).resolve()
    with contextlib.ExitStack() as stack:
        node = Cluster(types.SimpleNamespace(addCleanup=stack.callback), pathlib.Path(program).resolve())
        servers = [(node.processes[1].pid, node.dsn()), start_postgres(programs, stack)]
        for (_, dsn), flush in zip(servers, ["ADMIN FLUSH TABLE stock", "VACUUM ANALYZE stock"]):
            until("the server answers", lambda: run(programs / "psql", "-X", "-c", "SELECT 1", dsn), subprocess.CalledProcessError)
            for statement in [*SETUP, flush]:
                run(programs / "psql", "-X", "-c", statement, dsn)
        for script, mode in CASES:
            pairs = [[measure(programs, server, script, mode, clients) for server in servers] for _ in range(PAIRS)]
            for at, unit in enumerate(["second", "CPU second"]):
                ours, theirs = (statistics.median(pair[side][at] for pair in pairs) for side in (0, 1))
                ratio = statistics.median(pair[0][at] / pair[1][at] for pair in pairs)
                print(f"{script}, {mode}: {ours:,.0f} and {theirs:,.0f} per {unit}, ratio {ratio:.2f}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
