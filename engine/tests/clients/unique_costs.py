"""Measures the server's CPU for a unique index and for a plain one, in turns, on one node.

It prints a table of medians. It needs Linux and the packages of costs/requirements.txt.
"""

import argparse
import contextlib
import pathlib
import statistics
from collections.abc import Callable

from costs.servers import Seedbed, show

# A bijection that scatters the numbers below this prime.
PRIME = 1_000_000_007
FACTOR = 618_033_989


def cpu_seconds(server: Seedbed, work: Callable[[], object]) -> float:
    before = server.cpu_seconds()
    work()
    server.settle()
    return server.cpu_seconds() - before


def turn(server: Seedbed, kind: str, rows: int, inserts: int) -> dict[str, float]:
    """The seconds of the fill with its flush, and those of one INSERT with an empty cache and with a full one."""

    def fill() -> None:
        server.sql(f"CREATE {kind} i ON t (code)")
        server.sql("WAIT FOR INDEX i ON t TIMEOUT '15m'")
        server.write_out()

    def insert(first: int, count: int) -> float:
        def send() -> None:
            for key in range(first, first + count):
                server.sql("INSERT INTO t VALUES (%(key)s, %(code)s, 1)", {"key": key, "code": f"code {key * FACTOR % PRIME}"})

        return cpu_seconds(server, send) / count

    server.open("loaded")
    seconds = {"Fill": cpu_seconds(server, fill)}
    server.kill()
    server.start()
    insert(rows + 1, 1)
    # So few INSERTs seldom meet a block twice.
    seconds["INSERT, uncached"] = insert(rows + 2, max(rows // 10_000, 5))
    insert(2 * rows, max(rows // 250, 5))
    seconds["INSERT, cached"] = insert(3 * rows, inserts)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seedbed", type=pathlib.Path, help="the server's program")
    parser.add_argument("--rows", default="100000,1000000", help="sizes of the table (default: %(default)s)")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--inserts", type=int, default=1000, help="with a cached index (default: %(default)s)")
    given = parser.parse_args()

    show("Job", "Rows", "Plain ms", "Unique ms", "Ratio", "Range")
    show(*["---"] * 6)
    for rows in map(int, given.rows.split(",")):
        with contextlib.ExitStack() as stack:
            server = Seedbed(given.seedbed.resolve(), stack)
            server.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, code TEXT, n INT)")
            server.sql(f"INSERT INTO t SELECT value, 'code ' || value * {FACTOR} % {PRIME}, 1 FROM generate_series(1, {rows})")
            server.save("loaded")
            turns = [[turn(server, kind, rows, given.inserts) for kind in ("INDEX", "UNIQUE INDEX")] for _ in range(given.turns)]
        for job in turns[0][0]:
            pairs = [(plain[job], unique[job]) for plain, unique in turns]
            ratios = [unique / plain for plain, unique in pairs]
            medians = [f"{statistics.median(side) * 1000:.4g}" for side in zip(*pairs, strict=True)]
            show(job, f"{rows:,}", *medians, f"{statistics.median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}")


if __name__ == "__main__":
    main()
