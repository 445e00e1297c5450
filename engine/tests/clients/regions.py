"""regions.py REGIONS SEEDBED..: measures three nodes with one table of so many regions. The programs take turns. Linux only."""

import os
import pathlib
import subprocess
import sys
import time
import unittest

from cluster import Cluster, until

IDLE_SECONDS = 10


def stat(cluster, *fields):
    """The sum of these fields of /proc/PID/stat over all nodes."""
    lines = [pathlib.Path(f"/proc/{process.pid}/stat").read_text() for process in cluster.processes.values()]
    return sum(int(line.rsplit(")", 1)[1].split()[field - 3]) for line in lines for field in fields)


def measure(cluster, regions):
    rows = 20 * regions

    def sql(statement):
        started = time.monotonic()
        until(statement, lambda: cluster.run("sql", statement, node=3), subprocess.CalledProcessError)
        return f"{time.monotonic() - started:.2f} s"

    def write(value):
        return sql(f"INSERT INTO t SELECT value, {value} FROM generate_series(1, {rows})")

    sql("SHOW TABLES")
    yield "create", sql(f"CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, n INT) WITH (regions = {regions})")
    time.sleep(4)
    before = stat(cluster, 14, 15)
    time.sleep(IDLE_SECONDS)
    yield "idle", f"{100 * (stat(cluster, 14, 15) - before) / os.sysconf('SC_CLK_TCK') / IDLE_SECONDS:.1f} % of a core"
    yield "memory", f"{stat(cluster, 24) * os.sysconf('SC_PAGE_SIZE') // 3 >> 20} MiB a node"
    yield "write", write(1)

    time.sleep(4)
    cluster.kill(1)
    yield "failover", write(2)
    cluster.kill(2, 3)
    cluster.serve(1, 2, 3)
    yield "restart", write(3)
    assert cluster.run("sql", "--format", "csv", "SELECT sum(n) FROM t").stdout.split()[-1] == str(3 * rows)


for program in sys.argv[2:]:
    owner = unittest.TestCase()
    print(program, end="")
    try:
        for name, figure in measure(Cluster(owner, program, nodes=3, tls=True), int(sys.argv[1])):
            print(f", {name} {figure}", end="", flush=True)
    finally:
        print()
        owner.doCleanups()
