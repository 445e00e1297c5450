"""Default reads on three nodes, while pgbench writes transfers that always add up to 0.

Usage: python consistent_reads.py PATH_OF_SEEDBED [Cost]

`Cost` is a benchmark, and CI does not run it.
"""

import concurrent.futures
import contextlib
import itertools
import pathlib
import re
import statistics
import subprocess
import sys
import time
import unittest

import psycopg
from cluster import Cluster, until

SCHEMA = pathlib.Path(__file__).parents[3] / "scenarios/data/transfers.sql"

TRANSFER = """\\set id random(1, 2000000000)
\\set payer random(0, 9)
\\set payee random(0, 9)
INSERT INTO transfers VALUES (:id, :payer, :payee, 1);
"""

TOTAL = "SELECT total FROM total"
AUDIT = "SELECT total, (SELECT sum(credit) FROM credits) AS credit, (SELECT sum(amount) FROM transfers) AS amount FROM total"
READS, READERS = 10_000, 20


def start(test):
    cluster = Cluster(test, PROGRAM, nodes=3)
    with connect(cluster, 1) as db:
        db.execute(SCHEMA.read_text())
    (cluster.folder / "transfer.sql").write_text(TRANSFER)
    return cluster


def connect(cluster, node):
    dsn = cluster.dsn(node, options="-c statement_timeout=2min")
    return until("the node answers", lambda: psycopg.connect(dsn, autocommit=True), psycopg.OperationalError)


@contextlib.contextmanager
def pgbench(cluster, node, *flags):
    line = ["pgbench", "--no-vacuum", f"--file={cluster.folder / 'transfer.sql'}", *flags, cluster.dsn(node)]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def read_totals(cluster: Cluster, node: int) -> list[int]:
    with connect(cluster, node) as db:
        return [db.execute(TOTAL).fetchone()[0] for _ in range(READS // READERS)]


class Reads(unittest.TestCase):
    def test_no_read_is_impossible_through_the_loss_of_a_leader(self):
        cluster = start(self)
        with connect(cluster, 1) as db:
            db.execute("ADMIN TRANSFER LEADER OF TABLE transfers REGION 0 TO NODE 1")

        with connect(cluster, 2) as db, pgbench(cluster, 3, "--client=2", "--time=600") as writer:
            db.execute("SET view_reads = 'latest'")
            until("the latest state is an impossible one", lambda: db.execute(TOTAL).fetchone() != (0,))
            db.execute("RESET view_reads")
            self.assertEqual(db.execute("SHOW view_reads").fetchone(), ("consistent",))

            self.audit(db, writer)
            with concurrent.futures.ThreadPoolExecutor(READERS) as pool:
                totals = [pool.submit(read_totals, cluster, 2 + reader % 2) for reader in range(READERS)]
                self.audit(db, writer)
                self.assertFalse(any(reader.done() for reader in totals), "the kill must hit the readers")
                cluster.kill(1)
            self.assertEqual([total for reader in totals for total in reader.result()], [0] * READS)
            self.audit(db, writer)
            printed = cluster.run("sql", TOTAL, "--format=csv", node=2).stdout
            self.assertEqual(printed.split()[-2:], ["total", "0"])

    def audit(self, db, writer):
        """Reads until it has seen 20 different states."""
        amounts = set()
        while len(amounts) < 20:
            self.assertIsNone(writer.poll(), "pgbench has ended")
            (before,) = db.execute("SELECT sum(amount) FROM transfers").fetchone()
            total, credit, amount = db.execute(AUDIT).fetchone()
            self.assertEqual((total, credit), (0, amount))
            self.assertGreaterEqual(amount, before)
            amounts.add(amount)


class Cost(unittest.TestCase):
    def test_cost(self):
        cluster = start(self)
        with connect(cluster, 2) as db:
            turns = [[self.measure(cluster, db, mode) for mode in (None, "latest", "consistent")] for _ in range(5)]
        figures = {
            "writes per second without a reader": [alone[0] for alone, _, _ in turns],
            "share of that beside a reader of the latest state": [latest[0] / alone[0] for alone, latest, _ in turns],
            "share of that beside a reader at a cut": [cut[0] / alone[0] for alone, _, cut in turns],
            "ms of a read at a cut": [1000 * cut[1] for _, _, cut in turns],
            "times a read of the latest state": [cut[1] / latest[1] for _, latest, cut in turns],
        }
        for name, values in figures.items():
            print(f"{name}: {statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})")

    def measure(self, cluster, db, mode):
        """The writes per second beside a constant reader, and the median seconds of a read."""
        db.execute(f"FLUSH; SET view_reads = '{mode or 'latest'}'")
        with pgbench(cluster, 3, "--client=8", "--time=3") as writer:
            times = [time.monotonic()]
            while mode and writer.poll() is None:
                total = db.execute(TOTAL).fetchone()
                self.assertTrue(mode == "latest" or total == (0,), total)
                times.append(time.monotonic())
            rate = float(re.search(r"tps = ([\d.]+)", writer.communicate()[0])[1])
        return rate, statistics.median([end - begin for begin, end in itertools.pairwise(times)] or [0])


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main(defaultTest="Reads")
