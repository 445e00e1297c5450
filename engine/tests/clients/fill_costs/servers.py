"""Loads a workload into one Seedbed node and into PostgreSQL, and measures a fill in each. Linux only."""

import contextlib
import dataclasses
import pathlib
import shutil
import subprocess
import time
import types
from typing import Any

import psycopg
from cluster import Cluster, until
from peers import Postgres

from .workloads import Row, View, Workload

# One process does each statement, and none works in the background. The log and its syncs are PostgreSQL's defaults.
POSTGRES_SETTINGS = ["--max_parallel_workers_per_gather=0", "--max_parallel_workers=0", "--jit=off", "--autovacuum=off"]
POSTGRES_SETTINGS += ["--fsync=on", "--wal_level=replica"]


@dataclasses.dataclass(frozen=True)
class Fill:
    cpu_seconds: float
    peak_mib: int
    rows_stored: int
    rows_rewritten: int


def cpu_seconds(pid: int) -> float:
    """Of all threads of a process. The clock's id is that of clock_getcpuclockid(3)."""
    return time.clock_gettime(~pid << 3 | 2)


def connect(dsn: str) -> psycopg.Connection[Row]:
    def attempt() -> psycopg.Connection[Row]:
        connection = psycopg.connect(dsn, autocommit=True, prepare_threshold=None)
        connection.execute("SET statement_timeout = 900000")
        return connection

    connection: psycopg.Connection[Row] = until("the server answers", attempt, psycopg.Error)
    return connection


def sql(connection: psycopg.Connection[Row], statement: str) -> list[Any]:
    cursor = connection.execute(statement.encode())
    return cursor.fetchall() if cursor.description else []


class Seedbed:
    """Each fill gets a fresh process, and a copy of the loaded store."""

    def __init__(self, program: pathlib.Path, work: Workload, stack: contextlib.ExitStack) -> None:
        self.work = work
        self.cluster = Cluster(types.SimpleNamespace(addCleanup=stack.callback), program)
        self.store, self.loaded = self.cluster.folder / "data1", self.cluster.folder / "loaded"
        with connect(self.cluster.dsn()) as connection:
            for table, key in work.keys.items():
                sql(connection, f"CREATE TABLE {table} ({work.columns(table)}, PRIMARY KEY ({key}))")
                self.ingest(table)
                sql(connection, f"ADMIN FLUSH TABLE {table}")
        self.settle()
        self.cluster.kill(1)
        self.store.rename(self.loaded)

    def ingest(self, table: str) -> None:
        """An ingest that the node refuses for lack of memory resumes when it is repeated."""
        file = self.cluster.folder / f"{table}.parquet"
        self.work.export(table, file)
        arguments = ["--timeout", "600", "--table", table, file]
        until(f"{table} is loaded", lambda: self.cluster.run("ingest", *arguments), subprocess.CalledProcessError)

    def fill(self, view: View) -> Fill:
        shutil.copytree(self.loaded, self.store)
        self.cluster.serve(1)
        with connect(self.cluster.dsn()) as connection:
            reads = [f"SELECT * FROM {table} LIMIT 1" for table in self.work.keys]
            until("the tables can be read", lambda: [sql(connection, read) for read in reads], psycopg.Error)
            # This resets the peak of the memory.
            self.proc("clear_refs").write_text("5")

            before = cpu_seconds(self.pid())
            sql(connection, view.create())
            sql(connection, view.wait())
            self.settle()
            cpu = cpu_seconds(self.pid()) - before
            status = dict(line.split(":", 1) for line in self.proc("status").read_text().splitlines())

            regions = sql(connection, "SELECT table_name, sequence FROM sys.regions")
            stored = sum(int(rows) for table, rows in regions if table and table not in self.work.keys)
            merged = sql(connection, "SELECT value FROM sys.metrics WHERE name = 'seedbed_compaction_rows_total'")
            self.work.check(view, sql(connection, view.check))
        self.cluster.kill(1)
        shutil.rmtree(self.store)
        return Fill(cpu, int(status["VmHWM"].split()[0]) >> 10, stored, sum(int(rows) for (rows,) in merged))

    def settle(self) -> None:
        """Waits until flushes and merges have ended. On a busy machine, a thread may run and get no CPU time."""
        quiet = 0
        while quiet < 3:
            before = cpu_seconds(self.pid())
            time.sleep(0.25)
            is_quiet = cpu_seconds(self.pid()) - before < 0.005 and not self.has_running_thread()
            quiet = quiet + 1 if is_quiet else 0

    def has_running_thread(self) -> bool:
        for file in self.proc("task").glob("*/stat"):
            with contextlib.suppress(OSError):
                if file.read_text().rpartition(") ")[2][0] in "RD":
                    return True
        return False

    def pid(self) -> int:
        return int(self.cluster.processes[1].pid)

    def proc(self, name: str) -> pathlib.Path:
        return pathlib.Path(f"/proc/{self.pid()}/{name}")


class MeasuredPostgres(Postgres):
    def prepare(self) -> list[object]:
        return [*super().prepare(), *POSTGRES_SETTINGS]

    def load(self, work: Workload) -> None:
        with connect(self.dsn) as connection:
            for table, key in work.keys.items():
                file = self.folder / f"{table}.csv"
                work.export(table, file)
                file.chmod(0o644)
                sql(connection, f"CREATE TABLE {table} ({work.columns(table)})")
                sql(connection, f"COPY {table} FROM '{file}' (FORMAT csv, HEADER)")
                sql(connection, f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")
            for index in work.given_indexes:
                sql(connection, f"CREATE INDEX ON {index}")
            sql(connection, "VACUUM ANALYZE")

    def measure(self, statements: list[str]) -> float:
        """The CPU seconds of the statements and a checkpoint, in a fresh backend and the background processes."""
        with connect(self.dsn) as connection:
            sql(connection, "CHECKPOINT")
            processes = "SELECT pid FROM pg_stat_activity WHERE backend_type <> 'client backend' OR pid = pg_backend_pid()"
            pids = [pid for (pid,) in sql(connection, processes)]
            before = sum(map(cpu_seconds, pids))
            for statement in ["BEGIN", *statements, "CHECKPOINT"]:
                sql(connection, statement)
            cpu = sum(map(cpu_seconds, pids)) - before
            sql(connection, "ROLLBACK")
        return cpu
