"""Compares values on the real server with PostgreSQL's: drawn expressions in queries and views, and the edits of refusals.

A value must be PostgreSQL's, or the statement must be refused. `--first 7 --seeds 1` repeats seed 7.
"""

import argparse
import collections
import contextlib
import datetime
import decimal
import math
import pathlib
import re
import sys
import unittest
from typing import Any

import psycopg
from cluster import Cluster, until
from peers import Postgres
from values_tests import advice, expressions

Rows = dict[int, Any]

# A message with one of these shows a Rust value.
RUST = re.compile(r"\w \{ \w+: |Some\(|Ident\b|Span\(")

# JavaScript's drivers return these as numbers, and wider ones as strings.
NARROW_TYPES = ("int2", "int4")

# The most queries that may be refused where PostgreSQL has a value for each row: of the even seeds, and of the odd ones.
# Several shapes of the odd seeds exist to be refused.
REFUSED_MAX = (0.15, 0.3)


def plain(cell: Any) -> Any:
    """A view stores an instant as a TIMESTAMP in UTC."""
    return cell.astimezone(datetime.UTC).replace(tzinfo=None) if isinstance(cell, datetime.datetime) and cell.tzinfo else cell


def is_same(found: Any, expected: Any, is_rounded: bool) -> bool:
    numbers = (int, float, decimal.Decimal)
    if type(found) not in numbers or type(expected) not in numbers:
        return type(found) is type(expected) and found == expected
    # PostgreSQL's quotient has at least 16 significant digits, and ours at least 19 decimals.
    return decimal.Decimal(str(found)) == decimal.Decimal(str(expected)) or is_rounded and math.isclose(found, expected, rel_tol=1e-11, abs_tol=1e-12)


def rows(system: psycopg.Connection[Any], sql: str) -> Rows | psycopg.Error:
    try:
        return {int(key): plain(cell) for key, cell in system.execute(sql.encode()).fetchall()}
    except (psycopg.DataError, psycopg.ProgrammingError, psycopg.NotSupportedError) as error:
        return error


def type_of(system: psycopg.Connection[Any], sql: str) -> str:
    columns = system.execute(sql.encode()).description
    assert columns
    return columns[1].type_display


class Values(unittest.TestCase):
    def setUp(self) -> None:
        cluster = Cluster(self, ARGUMENTS.program)

        def connect() -> psycopg.Connection[Any]:
            server = psycopg.connect(cluster.dsn(), autocommit=True, prepare_threshold=None)
            server.execute("SELECT * FROM sys.tables")
            return server

        self.server = self.enterContext(until("the server answers", connect, psycopg.Error))
        self.postgres = self.enterContext(psycopg.connect(self.enterContext(Postgres()).dsn, autocommit=True))
        for system in (self.server, self.postgres):
            system.execute(expressions.TABLE)
            system.execute(expressions.ROWS)

    def view(self, sql: str) -> Rows | psycopg.Error:
        """The rows of `sql` as a view. Its subquery `q` becomes a view of its own, if a view can store that."""
        self.server.execute("DROP MATERIALIZED VIEW IF EXISTS w; DROP MATERIALIZED VIEW IF EXISTS q")
        if inner := re.search(r"\((SELECT id, .* FROM v)\) q", sql):
            with contextlib.suppress(psycopg.NotSupportedError):
                self.server.execute(f"CREATE MATERIALIZED VIEW q WITH (replicas = 1) AS {inner[1]}".encode())
                sql = sql.replace(inner[0], "q")
                self.server.execute("WAIT FOR MATERIALIZED VIEW q")
        try:
            self.server.execute(f"CREATE MATERIALIZED VIEW w WITH (replicas = 1) AS {sql}".encode())
        except psycopg.Error as error:
            return error
        self.server.execute("WAIT FOR MATERIALIZED VIEW w")
        return rows(self.server, "SELECT id, x FROM w")

    def assert_same(self, found: Rows | psycopg.Error, expected: Rows | psycopg.Error, sql: str) -> None:
        assert isinstance(found, dict) and isinstance(expected, dict), f"{found}; PostgreSQL: {expected}"
        is_rounded = bool(re.search(r" / |avg|sqrt|ln\(|log\(|power|var|stddev", sql))
        self.assertEqual(found.keys(), expected.keys())
        wrong = {key: (found[key], cell) for key, cell in expected.items() if not is_same(found[key], cell, is_rounded)}
        self.assertFalse(wrong, "these rows have (ours, PostgreSQL's)")

    def refusal(self, found: Rows | psycopg.Error) -> str:
        assert isinstance(found, psycopg.Error), "it is accepted"
        self.assertNotRegex(str(found), RUST)
        return str(found)

    def test_a_drawn_value_is_postgresqls_or_is_refused(self) -> None:
        counts: collections.Counter[str] = collections.Counter()
        seeds = range(ARGUMENTS.first, ARGUMENTS.first + ARGUMENTS.seeds * ARGUMENTS.step, ARGUMENTS.step)
        for seed in seeds:
            sql = expressions.query(seed)
            with self.subTest(sql, seed=seed):
                found, expected = rows(self.server, sql), rows(self.postgres, sql)
                if isinstance(expected, psycopg.Error):
                    counts["skipped, because PostgreSQL or its driver has no value"] += 1
                    if (isinstance(expected, psycopg.errors.DivisionByZero) and "CASE" not in sql) or "sign(" in sql:
                        self.refusal(found)
                elif isinstance(found, psycopg.Error):
                    counts["refused"] += 1
                    self.refusal(found)
                    if ARGUMENTS.refusals:
                        print(f"{seed}: {sql}\n    {found}")
                else:
                    counts["compared as a query"] += 1
                    self.assert_same(found, expected, sql)
                    if (expected_type := type_of(self.postgres, sql)) in NARROW_TYPES:
                        self.assertEqual(type_of(self.server, sql), expected_type)
                    viewed = self.view(sql)
                    counts["compared as a view" if isinstance(viewed, dict) else "refused only as a view"] += 1
                    if isinstance(viewed, dict):
                        self.assert_same(viewed, expected, sql)
                    else:
                        self.assertRegex(self.refusal(viewed), "not a column type|window function|in a materialized view")
        print(dict(counts))
        self.assertLessEqual(counts["refused"], math.ceil(sum(REFUSED_MAX[seed % 2] for seed in seeds)))

    def test_each_edit_gives_postgresqls_value(self) -> None:
        select = "SELECT id, {} AS x FROM v".format
        cases = list(advice.EXPRESSIONS)
        for written in advice.PATTERNS:
            edit = re.search(advice.PATTERN, self.refusal(rows(self.server, select(written))))
            assert edit, written
            cases.append((written, edit[0], re.sub(r"'[^']*'\)$", f"'{edit[1]}')", written)))
        for written, words, edited in cases:
            with self.subTest(written):
                self.assertIn(words, self.refusal(rows(self.server, select(written))))
                self.assert_same(rows(self.server, select(edited)), rows(self.postgres, select(written)), edited)

        total = "SELECT 0 AS id, {} AS x FROM (SELECT b, d::float AS x FROM v) q".format
        for written, words, edited in advice.AGGREGATES:
            with self.subTest(written):
                self.assertIn(words, self.refusal(self.view(total(written))))
                self.assert_same(self.view(total(edited)), rows(self.postgres, total(written)), edited)

        here = select("now() AT TIME ZONE 'Asia/Tokyo'")
        edit = re.search(advice.CLOCK, self.refusal(self.view(here)))
        assert edit
        self.server.execute("CREATE TABLE clock (id INT PRIMARY KEY, instant TIMESTAMP(6))")
        self.server.execute("INSERT INTO clock VALUES (1, '2024-07-01 22:30:00')")
        expected = rows(self.postgres, here.replace("now()", "TIMESTAMPTZ '2024-07-01 22:30:00'"))
        self.assert_same(self.view(here.replace("now()", edit[1])), expected, here)

    def test_a_column_stores_postgresqls_value(self) -> None:
        columns = "id int PRIMARY KEY, i int, d numeric(20, 17), f float, s text, t timestamp(0), u timestamp"
        writes = [
            "INSERT INTO c VALUES (1, 2.5, 0.1, 16777217, 1.50, '2024-01-01 10:00:00.5', '2024-01-01 10:00:00.0000016')",
            "INSERT INTO c VALUES (2, 2.5::float, 0.1::float + 0.2, 1 / 3.0, 6::float, TIMESTAMP '1999-01-01 10:00:00.5', DATE '2024-01-01')",
            "INSERT INTO c SELECT id + 10, d, r::numeric(30, 10) % 100, e, ts, t3, to_timestamp(i4) FROM v",
            "UPDATE c SET i = i * 1.5, s = f WHERE id = 1",
        ]
        for system in (self.server, self.postgres):
            for sql in [f"CREATE TABLE c ({columns})", *writes]:
                system.execute(sql.encode())
        for column in "idfstu":
            with self.subTest(column):
                sql = f"SELECT id, {column} FROM c"
                self.assert_same(rows(self.server, sql), rows(self.postgres, sql), sql)


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(description=__doc__)
    PARSER.add_argument("program", type=lambda path: pathlib.Path(path).resolve())
    PARSER.add_argument("--first", type=int, default=1, help="the first seed")
    PARSER.add_argument("--seeds", type=int, default=200, help="the number of expressions")
    PARSER.add_argument("--step", type=int, default=1, help="the distance between seeds; odd seeds draw aggregates, set operations and recursions")
    PARSER.add_argument("--refusals", action="store_true", help="print each refused expression")
    ARGUMENTS, REST = PARSER.parse_known_args()
    unittest.main(argv=[sys.argv[0], *REST])
