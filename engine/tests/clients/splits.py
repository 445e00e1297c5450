"""Splits a table of three real nodes from one region into four, under writers and a view.

The writers keep their own model of the rows. With `--rows`, the output also has the figures of the performance page.
"""

import argparse
import concurrent.futures
import pathlib
import random
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Callable
from typing import Any

import psycopg
from cluster import Cluster, until

GROUPS = 50
WRITERS = 2
Connection = psycopg.Connection[Any]


def write_until(stop: threading.Event, server: Connection, number: int, rows: dict[int, int]) -> float:
    """Changes the keys of this writer in the table and in `rows`. Returns the longest time of a write."""
    dice, longest, keys = random.Random(number), 0.0, ARGUMENTS.rows // WRITERS
    while not stop.is_set():
        key, began = dice.randrange(keys + 100) * WRITERS + number, time.monotonic()
        if key not in rows:
            server.execute("INSERT INTO t VALUES (%s, %s, 1, 'new')", (key, key % GROUPS))
            rows[key] = 1
        elif dice.random() < 0.2:
            server.execute("DELETE FROM t WHERE k = %s", (key,))
            del rows[key]
        else:
            server.execute("UPDATE t SET n = n + 1 WHERE k = %s", (key,))
            rows[key] += 1
        longest = max(longest, time.monotonic() - began)
    return longest


class Splits(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(self, ARGUMENTS.program, nodes=3, sections="[options]\nversion_keep_ms = 10000")
        self.server = self.connect(1)
        self.rows = dict.fromkeys(range(ARGUMENTS.rows), 1)
        self.sql("CREATE TABLE t (k BIGINT PRIMARY KEY, g INT, n INT, note TEXT)")
        for first in range(0, ARGUMENTS.rows, 100_000):
            last = min(first + 100_000, ARGUMENTS.rows) - 1
            self.sql(f"INSERT INTO t SELECT value, value % {GROUPS}, 1, 'note ' || value * 618033989 % 1000000007 FROM generate_series({first}, {last})")
        self.sql("CREATE MATERIALIZED VIEW v AS SELECT g, count(*) AS c, sum(n) AS total FROM t GROUP BY g")
        self.sql("WAIT FOR MATERIALIZED VIEW v TIMEOUT '10m'")

    def connect(self, node: int) -> Connection:
        def attempt() -> Connection:
            server = psycopg.connect(self.cluster.dsn(node), autocommit=True)
            server.execute("SELECT * FROM sys.tables")
            return server

        server: Connection = self.enterContext(until("the server answers", attempt, psycopg.Error))
        return server

    def sql(self, sql: str) -> list[Any]:
        cursor = self.server.execute(sql.encode())
        return cursor.fetchall() if cursor.description else []

    def under_writers(self, work: Callable[[], None]) -> float:
        """Returns the longest time of a write. The writers use nodes 1 and 2."""
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(write_until, stop, self.connect(1 + number), number, self.rows) for number in range(WRITERS)]
            try:
                work()
            finally:
                stop.set()
            return max(writer.result() for writer in writers)

    def split(self, regions: int, options: str = "", meanwhile: Callable[[], object] = lambda: None) -> None:
        self.sql(f"ALTER TABLE t SET (regions = {regions}{options})")
        meanwhile()
        self.sql("WAIT FOR TABLE t TIMEOUT '10m'")

    def until_half_copied(self) -> None:
        until("the copy is under way", lambda: self.sql("SELECT 1 FROM sys.fills WHERE kind = 'split' AND percent >= 20"))

    def assert_equals_the_model(self, regions: int) -> None:
        found = self.sql("SELECT k, n FROM t")
        self.assertEqual(len(found), len(self.rows))
        self.assertTrue(dict(found) == self.rows, "the table differs from the model")
        groups = {group: [0, 0] for group in range(GROUPS)}
        for key, number in self.rows.items():
            groups[key % GROUPS][0] += 1
            groups[key % GROUPS][1] += number
        self.assertEqual({group: sums for group, *sums in self.sql("SELECT * FROM v")}, groups)
        self.assertEqual(self.sql("SELECT count(DISTINCT region) FROM sys.regions WHERE table_name = 't'"), [(regions,)])

    def stored(self, what: str) -> int:
        self.sql("ADMIN FLUSH TABLE t")
        return int(self.sql(f"SELECT sum({what}) FROM sys.ssts WHERE table_name = 't'")[0][0])

    def test_a_leader_is_killed_during_the_copy(self) -> None:
        def kill_the_leader() -> None:
            self.until_half_copied()
            self.cluster.kill(3)
            self.cluster.serve(3)

        def work() -> None:
            self.sql("ADMIN TRANSFER LEADER OF TABLE t REGION 0 TO NODE 3")
            self.split(2, f", fill_rate_limit = {ARGUMENTS.rows // 4}", kill_the_leader)
            self.assertGreater(self.sql("SELECT count(*) FROM sys.fills WHERE kind = 'split' AND state = 'ready'")[0][0], 0)
            self.split(4)

        self.under_writers(work)
        self.assert_equals_the_model(4)

    def test_the_parents_give_their_space_back(self) -> None:
        def work() -> None:
            self.split(2)
            self.split(4)

        versions, size, began = self.stored("rows"), self.stored("bytes"), time.monotonic()
        longest = self.under_writers(work)
        took = time.monotonic() - began
        self.assert_equals_the_model(4)
        until("compactions have removed the moved rows", lambda: self.stored("rows") <= 1.2 * versions)
        print(f"\ntwo splits in {took:.1f} s, longest write {longest * 1000:.0f} ms, space {self.stored('bytes') / size:.2f} times")

    def test_a_backup_during_a_split_is_whole(self) -> None:
        backup = self.cluster.folder / "backup"

        def back_up() -> None:
            self.until_half_copied()
            self.sql(f"ALTER JOB {self.sql("SELECT job_id FROM sys.fills WHERE kind = 'split'")[0][0]} UNSET rate_limit")
            try:
                self.cluster.run("backup", backup)
            except subprocess.CalledProcessError as refusal:
                self.assertIn("split", refusal.stderr)
                self.sql("WAIT FOR TABLE t TIMEOUT '10m'")
                self.cluster.run("backup", backup)

        self.split(2, f", fill_rate_limit = {ARGUMENTS.rows // 4}", back_up)
        self.sql("DROP TABLE t CASCADE")
        self.cluster.run("restore", backup)
        self.sql("WAIT FOR MATERIALIZED VIEW v TIMEOUT '10m'")
        self.assert_equals_the_model(self.sql("SELECT count(DISTINCT region) FROM sys.regions WHERE table_name = 't'")[0][0])


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(description=__doc__)
    PARSER.add_argument("program", type=lambda path: pathlib.Path(path).resolve())
    PARSER.add_argument("--rows", type=int, default=10_000)
    ARGUMENTS, REST = PARSER.parse_known_args()
    unittest.main(argv=[sys.argv[0], *REST])
