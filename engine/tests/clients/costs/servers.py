"""One Seedbed node and one PostgreSQL server on loopback, with the CPU time of each. Linux only."""

import abc
import contextlib
import os
import pathlib
import resource
import shutil
import subprocess
import time
import types
from collections.abc import Mapping
from typing import Any

import peers
import psycopg
from cluster import Cluster, until

Row = tuple[Any, ...]

# One process does each statement, and none works in the background. The log and its syncs are PostgreSQL's defaults.
POSTGRES_SETTINGS = ["--max_parallel_workers_per_gather=0", "--max_parallel_workers=0", "--jit=off", "--autovacuum=off"]
POSTGRES_SETTINGS += ["--fsync=on", "--wal_level=replica"]


def show(*cells: object) -> None:
    """Prints a row of a Markdown table."""
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def process_seconds(pid: int) -> float:
    """Of all threads of a process. The clock's id is that of clock_getcpuclockid(3)."""
    return time.clock_gettime(~pid << 3 | 2)


def stat_fields(file: pathlib.Path) -> list[str]:
    """The fields of a `stat` file, from the state on."""
    return file.read_text().rpartition(") ")[2].split()


def run(*line: object) -> float:
    """Runs a program to its end, and returns its CPU seconds."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run([str(word) for word in line], capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(done.stderr.strip())
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


class Server(abc.ABC):
    """A *state* is a named copy of all tables. Each measurement starts from one."""

    connection: psycopg.Connection[Row]
    dsn: str

    @abc.abstractmethod
    def pid(self) -> int: ...

    @abc.abstractmethod
    def cpu_seconds(self) -> float:
        """User and system time since the server's start."""

    @abc.abstractmethod
    def start(self) -> None: ...

    @abc.abstractmethod
    def kill(self) -> None:
        """Ends the server as a crash would."""

    @abc.abstractmethod
    def open(self, state: str, writes: bool = True) -> None:
        """Later statements see `state`, and cannot change the saved copy."""

    @abc.abstractmethod
    def save(self, state: str) -> None: ...

    @abc.abstractmethod
    def write_out(self) -> None:
        """Moves all rows from memory to the data files."""

    @abc.abstractmethod
    def settle(self) -> None:
        """Waits for the work that earlier statements left to the background."""

    def proc(self, name: str) -> pathlib.Path:
        return pathlib.Path(f"/proc/{self.pid()}/{name}")

    def connect(self) -> None:
        """Replaces the connection. In PostgreSQL, that starts a fresh backend."""

        def attempt() -> bool:
            if hasattr(self, "connection"):
                self.connection.close()
            self.connection = psycopg.connect(self.dsn, autocommit=True)
            return bool(self.sql("SET statement_timeout = 900000"))

        until("the server answers", attempt, psycopg.Error)

    def sql(self, statement: str, parameters: Mapping[str, object] | None = None) -> list[Row]:
        """The rows of a query, or else the number of rows written. A statement with parameters is prepared once."""
        self.connection.prepare_threshold = None if parameters is None else 0
        cursor = self.connection.execute(statement.encode(), parameters)
        return cursor.fetchall() if cursor.description else [(max(cursor.rowcount, 0),)]


class Seedbed(Server):
    """Each state is opened by a fresh process."""

    def __init__(self, program: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.cluster = Cluster(types.SimpleNamespace(addCleanup=stack.callback), program)
        self.dsn = self.cluster.dsn()
        self.store = self.cluster.folder / "data1"
        self.connect()

    def command(self, name: str, *arguments: object) -> float:
        return run(self.cluster.program, name, "--config", self.cluster.config(1), *arguments)

    def pid(self) -> int:
        return int(self.cluster.processes[1].pid)

    def cpu_seconds(self) -> float:
        return process_seconds(self.pid())

    def start(self) -> None:
        self.cluster.serve(1)
        self.connect()
        until("the regions have leaders", lambda: [self.sql("WAIT FOR CLUSTER")], psycopg.Error)

    def kill(self) -> None:
        self.cluster.kill(*self.cluster.processes)

    def open(self, state: str, writes: bool = True) -> None:
        self.kill()
        shutil.rmtree(self.store)
        shutil.copytree(self.store.with_name(f"state_{state}"), self.store)
        self.start()
        self.settle()

    def save(self, state: str) -> None:
        self.write_out()
        self.settle(0.25, 3)
        self.kill()
        shutil.copytree(self.store, self.store.with_name(f"state_{state}"))

    def write_out(self) -> None:
        self.sql("FLUSH")
        for (table,) in self.sql("SELECT DISTINCT table_name FROM sys.regions WHERE memtable_rows > 0"):
            if table:
                self.sql(f"ADMIN FLUSH TABLE {table}")

    def settle(self, pause: float = 0.05, pauses: int = 2) -> None:
        """Waits for so many quiet pauses in a row."""
        quiet = 0
        while quiet < pauses:
            before = self.cpu_seconds()
            time.sleep(pause)
            is_quiet = self.cpu_seconds() - before < max(0.002, pause / 50) and not self.has_running_thread()
            quiet = quiet + 1 if is_quiet else 0

    def has_running_thread(self) -> bool:
        """On a busy machine, a thread may be ready and get no CPU time."""
        for file in self.proc("task").glob("*/stat"):
            with contextlib.suppress(OSError, IndexError):
                if stat_fields(file)[0] in "RD":
                    return True
        return False


class Postgres(peers.Postgres, Server):
    """Each state is a database. A measurement that writes gets a copy, which is called `work`."""

    def prepare(self) -> list[object]:
        return [*super().prepare(), *POSTGRES_SETTINGS]

    def pid(self) -> int:
        return int(self.process.pid)

    def children(self) -> str:
        return self.proc(f"task/{self.pid()}/children").read_text()

    def cpu_seconds(self) -> float:
        """Of the first process, its children, and those that have ended. The last are known only to a clock tick."""
        while True:
            with contextlib.suppress(OSError):
                living = self.children()
                ended = sum(map(int, stat_fields(self.proc("stat"))[13:15])) / os.sysconf("SC_CLK_TCK")
                seconds = ended + sum(map(process_seconds, [self.pid(), *map(int, living.split())]))
                if living == self.children():
                    return seconds

    def start(self) -> None:
        super().start()
        self.connect()

    def use(self, database: str) -> None:
        self.dsn = f"{self.dsn.rpartition('=')[0]}={database}"
        self.connect()

    def copy(self, database: str) -> None:
        self.use("postgres")
        self.sql("DROP DATABASE IF EXISTS work")
        self.sql(f"CREATE DATABASE work TEMPLATE {database} STRATEGY file_copy")
        self.use("work")

    def open(self, state: str, writes: bool = True) -> None:
        if writes:
            self.copy(f"state_{state}")
        else:
            self.use(f"state_{state}")
        self.settle()

    def save(self, state: str) -> None:
        self.sql("VACUUM (FREEZE, ANALYZE)")
        self.write_out()
        self.use("postgres")
        self.sql(f"ALTER DATABASE work RENAME TO state_{state}")

    def write_out(self) -> None:
        self.sql("CHECKPOINT")

    def settle(self) -> None:
        """Waits until the backends of closed connections have ended."""
        while True:
            before = self.children()
            time.sleep(0.05)
            if before == self.children():
                return
