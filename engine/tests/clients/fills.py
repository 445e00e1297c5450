"""Measures the fills of a workload in one node and in PostgreSQL, in turns. Each view must have DuckDB's rows.

It prints a table of medians. It needs Linux, PostgreSQL's server and the packages of fill_costs/requirements.txt.
"""

import argparse
import contextlib
import dataclasses
import pathlib
import signal
import statistics
import sys

from fill_costs.servers import MeasuredPostgres, Seedbed
from fill_costs.workloads import View, Workload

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


def turn(ours: Seedbed, theirs: MeasuredPostgres, view: View) -> Figures:
    fill = ours.fill(view)
    result, state = theirs.measure([view.create()]), theirs.measure(view.create_with_state())
    return Figures(fill.cpu_seconds, result, state, fill.peak_mib, fill.rows_stored, fill.rows_rewritten)


def columns(rows: list[Figures]) -> list[tuple[float, ...]]:
    return list(zip(*map(dataclasses.astuple, rows), strict=True))


def show(cells: list[str]) -> None:
    print("|", " | ".join(cells), "|", flush=True)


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
        ours = Seedbed(given.seedbed.resolve(), work, stack)
        theirs = stack.enter_context(MeasuredPostgres())
        theirs.load(work)

        show(HEADINGS)
        show(["---"] * len(HEADINGS))
        medians = []
        for name in given.views or work.views:
            turns = [turn(ours, theirs, work.views[name]) for _ in range(given.turns)]
            medians.append(Figures(*map(statistics.median, columns(turns))))
            show([name, *medians[-1].cells()])

    total = dataclasses.replace(Figures(*map(sum, columns(medians))), peak_mib=max(one.peak_mib for one in medians))
    show(["All", *total.cells()])


if __name__ == "__main__":
    main()
