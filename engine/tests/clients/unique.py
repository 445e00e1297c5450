"""Compares unique indexes on the real server with PostgreSQL's: drawn writes must give the same rows and errors.

PostgreSQL gets DEFERRABLE constraints, which judge a statement by its result, and each INSERT as an upsert.
"""

import argparse
import pathlib
import random
import sys
import unittest
from typing import Any

import psycopg
from cluster import Cluster, until
from peers import Postgres

COLUMNS = "id int PRIMARY KEY, a int, b text, c float"
CONSTRAINTS = {"t_a_key": "a", "pair": "b, c"}
UPSERT = " ON CONFLICT (id) DO UPDATE SET a = excluded.a, b = excluded.b, c = excluded.c"
KEYS = 10


def draw_write(dice: random.Random) -> str:
    def number() -> int:
        return dice.randint(1, KEYS + 4)

    def cells() -> list[str]:
        floats = ["0", "'-0'::float", "'NaN'::float", "1.5"]
        choices = [str(number()), dice.choice(["''", "'x'", "'xx'", "'X'"]), dice.choice(floats)]
        return ["NULL" if dice.random() < 0.25 else cell for cell in choices]

    one, other = number(), number()
    rows = ", ".join(f"({key}, {', '.join(cells())})" for key in dice.sample(range(1, KEYS + 1), dice.randint(1, 3)))
    a, b, c = cells()
    writes = [
        f"UPDATE t SET a = {a} WHERE id = {one}",
        f"UPDATE t SET b = {b}, c = {c} WHERE id IN ({one}, {other})",
        f"UPDATE t SET a = {one + other} - a WHERE a IN ({one}, {other})",
        f"UPDATE t SET a = a % {KEYS + 4} + 1 WHERE id >= {one}",
        f"UPDATE t SET c = {c} WHERE a > {one}",
        f"DELETE FROM t WHERE id = {one}",
    ]
    return f"INSERT INTO t VALUES {rows}" if dice.random() < 0.35 else dice.choice(writes)


def answer(system: psycopg.Connection[Any], sql: str) -> int | str | None:
    """The number of written rows, or the SQLSTATE."""
    try:
        return max(system.execute(sql.encode()).rowcount, 0)
    except psycopg.Error as error:
        return error.sqlstate


def rows_of(system: psycopg.Connection[Any]) -> list[str]:
    return [repr(row) for row in system.execute("SELECT id, a, b, c + 0 FROM t ORDER BY id")]


class Unique(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(self, ARGUMENTS.program)

        def connect() -> psycopg.Connection[Any]:
            server = psycopg.connect(self.cluster.dsn(), autocommit=True, prepare_threshold=None)
            server.execute("SELECT * FROM sys.tables")
            return server

        self.server = self.enterContext(until("the server answers", connect, psycopg.Error))

    def test_drawn_writes_give_postgresqls_rows_and_errors(self) -> None:
        postgres = self.enterContext(psycopg.connect(self.enterContext(Postgres()).dsn, autocommit=True))
        dice, answers = random.Random(ARGUMENTS.seed), []
        for system in (self.server, postgres):
            system.execute(f"CREATE TABLE t ({COLUMNS}, UNIQUE (a) DEFERRABLE)".encode())
        present = {"t_a_key"}

        for _ in range(ARGUMENTS.statements):
            name = dice.choice(list(CONSTRAINTS))
            if dice.random() > (0.04 if name in present else 0.08):
                sql = draw_write(dice)
            elif name in present:
                sql = f"ALTER TABLE t DROP CONSTRAINT {name}"
            else:
                sql = f"ALTER TABLE t ADD CONSTRAINT {name} UNIQUE ({CONSTRAINTS[name]}) DEFERRABLE"
            expected = answer(postgres, sql + UPSERT * sql.startswith("INSERT"))
            self.assertEqual(answer(self.server, sql), expected, sql)
            self.assertEqual(rows_of(self.server), rows_of(postgres), sql)

            answers.append((sql.split()[0], expected))
            if sql.startswith("ALTER") and expected == 0:
                present ^= {name}
            if dice.random() < 0.03:
                self.server.execute("ADMIN FLUSH TABLE t")
        self.assertEqual({verb for verb, state in answers if state == "23505"}, {"INSERT", "UPDATE", "ALTER"})

    def test_copy_and_a_restore_keep_the_constraint(self) -> None:
        self.server.execute("CREATE TABLE t (id int PRIMARY KEY, day date, price numeric(5, 2), UNIQUE (day, price))")
        with self.server.cursor().copy("COPY t FROM STDIN (FORMAT csv)") as copy:
            copy.write("1,2024-02-29,1.5\n")
        backup = self.cluster.folder / "backup"
        self.cluster.run("backup", backup)
        self.server.execute("DROP TABLE t")
        self.cluster.run("restore", backup)

        with self.assertRaises(psycopg.errors.UniqueViolation) as refusal, self.server.cursor().copy("COPY t FROM STDIN (FORMAT csv)") as copy:
            copy.write("2,2024-02-29,1\n3,2024-02-29,1.50\n")
        expected = "[unique_violation] unique index t_day_price_key refuses a second row with (day, price) = ('2024-02-29', 1.50)"
        self.assertEqual(str(refusal.exception), expected)
        self.assertEqual(self.server.execute("SELECT id FROM t").fetchall(), [(1,)])

    def test_a_view_refuses_the_word_unique_and_an_error_cuts_a_long_value(self) -> None:
        self.server.execute("CREATE TABLE t (id int PRIMARY KEY, b text UNIQUE)")
        self.server.execute("CREATE MATERIALIZED VIEW v AS SELECT b FROM t")
        with self.assertRaisesRegex(psycopg.NotSupportedError, "remove the word UNIQUE$"):
            self.server.execute("CREATE UNIQUE INDEX i ON v (b)")
        with self.assertRaises(psycopg.errors.UniqueViolation) as refusal:
            self.server.execute("INSERT INTO t SELECT value, repeat('ü', 5000) FROM generate_series(1, 2)")
        self.assertEqual(str(refusal.exception).count("ü"), 199)


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(description=__doc__)
    PARSER.add_argument("program", type=lambda path: pathlib.Path(path).resolve())
    PARSER.add_argument("--seed", type=int, default=1)
    PARSER.add_argument("--statements", type=int, default=600)
    ARGUMENTS, REST = PARSER.parse_known_args()
    unittest.main(argv=[sys.argv[0], *REST])
