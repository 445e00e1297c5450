"""Consistent reads on three nodes, while pgbench writes transfers that always add up to 0.

Usage: python consistent_reads.py PATH_OF_SEEDBED [Cost]

`Cost` is a benchmark, and CI does not run it.
"""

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


def start(test, **settings):
    cluster = Cluster(test, PROGRAM, nodes=3, **settings)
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


class Reads(unittest.TestCase):
    def test_no_read_is_impossible_through_the_loss_of_a_leader(self):
        cluster = start(self, sections='[options]\nview_reads = "consistent"')
        with connect(cluster, 1) as db:
            db.execute("ADMIN TRANSFER LEADER OF TABLE transfers REGION 0 TO NODE 1")

        with connect(cluster, 2) as db, pgbench(cluster, 3, "--client=2", "--time=600") as writer:
            db.execute("SET view_reads = 'latest'")
            until("the latest state is an impossible one", lambda: db.execute(TOTAL).fetchone() != (0,))
            db.execute("RESET view_reads")
            self.assertEqual(db.execute("SHOW view_reads").fetchone(), ("consistent",))

            self.audit(db, writer)
            cluster.kill(1)
            self.audit(db, writer)
            printed = cluster.run("sql", f"SET view_reads = 'consistent'; {TOTAL}", "--format=csv", node=2).stdout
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
            turns = [[self.measure(cluster, db, reader) for reader in ("none", "flush", "cut")] for _ in range(5)]
        figures = {
            "writes per second without a reader": [alone[0] for alone, _, _ in turns],
            "share of that beside FLUSH and a read": [flush[0] / alone[0] for alone, flush, _ in turns],
            "share of that beside a consistent reader": [cut[0] / alone[0] for alone, _, cut in turns],
            "ms of a consistent read": [1000 * cut[1] for _, _, cut in turns],
            "times FLUSH and a read": [cut[1] / flush[1] for _, flush, cut in turns],
        }
        for name, values in figures.items():
            print(f"{name}: {statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})")

    def measure(self, cluster, db, reader):
        """The writes per second beside a constant reader, and the median seconds of a read."""
        db.execute(f"FLUSH; SET view_reads = '{'consistent' if reader == 'cut' else 'latest'}'")
        with pgbench(cluster, 3, "--client=4", "--time=3") as writer:
            times = [time.monotonic()]
            while reader != "none" and writer.poll() is None:
                if reader == "flush":
                    db.execute("FLUSH")
                total = db.execute(TOTAL).fetchone()
                self.assertTrue(reader == "flush" or total == (0,), total)
                times.append(time.monotonic())
            rate = float(re.search(r"tps = ([\d.]+)", writer.communicate()[0])[1])
        return rate, statistics.median([end - begin for begin, end in itertools.pairwise(times)] or [0])


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main(defaultTest="Reads")
