"""Measures the fills of a workload in one node and in PostgreSQL, in turns. Each view must have DuckDB's rows.

It prints a table of medians. It needs Linux, PostgreSQL's server and the packages of costs/requirements.txt.
"""

import argparse
import contextlib
import dataclasses
import functools
import pathlib
import signal
import statistics
import sys

import psycopg
from cluster import until
from costs.servers import Postgres, Seedbed, show
from costs.views import View, Workload

HEADINGS = ["View", "CPU s", "PostgreSQL: result", "With state", "Times result", "Times with state", "Peak MiB"]
HEADINGS += ["Rows stored", "Rows rewritten"]


@dataclasses.dataclass(frozen=True)
class Figures:
    cpu_seconds: float
    result_seconds: float
    state_seconds: float
    peak_mib: float
    rows_stored: float
    rows_rewritten: float

    def cells(self) -> list[str]:
        times = [f"{seconds:.2f}" for seconds in (self.cpu_seconds, self.result_seconds, self.state_seconds)]
        ratios = [f"{self.cpu_seconds / theirs:.2f}" for theirs in (self.result_seconds, self.state_seconds)]
        return [*times, *ratios, *(f"{count:,.0f}" for count in (self.peak_mib, self.rows_stored, self.rows_rewritten))]


def load_seedbed(ours: Seedbed, work: Workload) -> None:
    """An ingest that the node refuses for lack of memory resumes when it is repeated."""
    for table, key in work.keys.items():
        ours.sql(f"CREATE TABLE {table} ({work.columns(table)}, PRIMARY KEY ({key}))")
        file = ours.cluster.folder / f"{table}.parquet"
        work.export(table, file)
        ingest = functools.partial(ours.command, "ingest", "--timeout", 600, "--table", table, file)
        until(f"{table} is loaded", ingest, RuntimeError)
        ours.write_out()
    ours.save("loaded")


def load_postgres(theirs: Postgres, work: Workload) -> None:
    for table, key in work.keys.items():
        file = theirs.folder / f"{table}.csv"
        work.export(table, file)
        file.chmod(0o644)
        theirs.sql(f"CREATE TABLE {table} ({work.columns(table)})")
        theirs.sql(f"COPY {table} FROM '{file}' (FORMAT csv, HEADER)")
        theirs.sql(f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")
    for index in work.given_indexes:
        theirs.sql(f"CREATE INDEX ON {index}")
    theirs.sql("VACUUM ANALYZE")


def postgres_seconds(theirs: Postgres, statements: list[str]) -> float:
    """Of the statements and a checkpoint, in a fresh backend and the background processes."""
    theirs.connect()
    theirs.write_out()
    theirs.settle()
    before = theirs.cpu_seconds()
    for statement in ["BEGIN", *statements, "CHECKPOINT"]:
        theirs.sql(statement)
    seconds = theirs.cpu_seconds() - before
    theirs.sql("ROLLBACK")
    return seconds


def turn(ours: Seedbed, theirs: Postgres, work: Workload, view: View) -> Figures:
    ours.open("loaded")
    reads = [f"SELECT * FROM {table} LIMIT 1" for table in work.keys]
    until("the tables can be read", lambda: [ours.sql(read) for read in reads], psycopg.Error)
    # This resets the peak of the memory.
    ours.proc("clear_refs").write_text("5")

    before = ours.cpu_seconds()
    ours.sql(view.create())
    ours.sql(view.wait())
    ours.settle(0.25, 3)
    seconds = ours.cpu_seconds() - before
    status = dict(line.split(":", 1) for line in ours.proc("status").read_text().splitlines())

    regions = ours.sql("SELECT table_name, sequence FROM sys.regions")
    stored = sum(int(rows) for table, rows in regions if table and table not in work.keys)
    merged = ours.sql("SELECT value FROM sys.metrics WHERE name = 'seedbed_compaction_rows_total'")
    work.check(view, ours.sql(view.check))
    ours.kill()

    result, state = postgres_seconds(theirs, [view.create()]), postgres_seconds(theirs, view.create_with_state())
    return Figures(seconds, result, state, int(status["VmHWM"].split()[0]) >> 10, stored, sum(int(rows) for (rows,) in merged))


def columns(rows: list[Figures]) -> list[tuple[float, ...]]:
    return list(zip(*map(dataclasses.astuple, rows), strict=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seedbed", type=pathlib.Path, help="the server's program")
    parser.add_argument("workload", choices=["tpch", "plain"])
    parser.add_argument("views", nargs="*", default=[], help="names in the workload's file (default: all)")
    parser.add_argument("--turns", type=int, default=3, help="fills of each view (default: 3)")
    parser.add_argument("--scale", type=float, default=0.1, help="of tpch (default: 0.1)")
    parser.add_argument("--rows", type=int, default=300_000, help="of plain's larger table (default: 300000)")
    given = parser.parse_intermixed_args()
    # Below that scale, TPC-H repeats keys of partsupp.
    if given.turns < 1 or given.rows < 10 or given.scale < 0.01:
        parser.error("the least values are --turns 1, --rows 10 and --scale 0.01")

    work = Workload(given.workload, given.rows, given.scale)
    if unknown := [name for name in given.views if name not in work.views]:
        parser.error(f"{given.workload} has no view {unknown[0]}; it has {', '.join(work.views)}")

    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    with contextlib.ExitStack() as stack:
        ours = Seedbed(given.seedbed.resolve(), stack)
        load_seedbed(ours, work)
        theirs = stack.enter_context(Postgres())
        load_postgres(theirs, work)

        show(*HEADINGS)
        show(*["---"] * len(HEADINGS))
        medians = []
        for name in given.views or work.views:
            turns = [turn(ours, theirs, work, work.views[name]) for _ in range(given.turns)]
            medians.append(Figures(*map(statistics.median, columns(turns))))
            show(name, *medians[-1].cells())

    total = dataclasses.replace(Figures(*map(sum, columns(medians))), peak_mib=max(one.peak_mib for one in medians))
    show("All", *total.cells())


if __name__ == "__main__":
    main()
