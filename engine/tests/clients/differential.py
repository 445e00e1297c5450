"""Compares the real server with DuckDB, which shares no code with its planner.

Each seed draws three small tables, then views, queries and writes with subqueries and joins. Both systems must have the
same rows after each statement. It also draws sorted queries, whose rows must have the same order; some of them read a
table that is larger than one batch. Small reads by keys and indexes (small_reads.py) run on tables with deleted and unflushed
rows. The generator draws only what the manual allows, so an error of the server is a
failure too.

All numbers are multiples of 0.25, which every type adds and compares exactly. The systems differ on purpose in integer
division and in casts to integers, so neither is drawn.
"""

import argparse
import itertools
import math
import pathlib
import random
import sys
import unittest

import duckdb
import psycopg
from cluster import Cluster, until
from small_reads import SmallReads

TABLES = ["a", "b", "c"]
INTEGERS = {"id": "INT", "k": "INT", "n": "BIGINT"}
FRACTIONS = {"d": "DECIMAL(10, 2)", "f": "DOUBLE", "p": "DECIMAL(38, 10)"}
COLUMNS = INTEGERS | FRACTIONS
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]

# DataFusion works in batches of 8,192 rows. A false claim about an order may show only between two batches.
LARGE = [
    "CREATE TABLE large (id INT PRIMARY KEY, k INT, n BIGINT)",
    "INSERT INTO large SELECT i, nullif(i % 5, 4), i % 3 FROM generate_series(1, 8300) AS s(i)",
]


class Generator:
    """Draws statements. Each *row* argument is an alias that has all of COLUMNS."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.numbers = itertools.count(1)
        self.required = {(table, name) for table in TABLES for name in COLUMNS if name == "id" or self.chance(0.6)}

    # Of Python's draws, only `random()` is the same in all its releases.
    def chance(self, probability):
        return self.random.random() < probability

    def pick(self, *choices):
        return choices[int(self.random.random() * len(choices))]

    def alias(self):
        return f"t{next(self.numbers)}"

    def column(self, row):
        return f"{row}.{self.pick(*COLUMNS)}"

    def create(self, table):
        columns = [f"{name} {of}{' NOT NULL' * ((table, name) in self.required)}" for name, of in COLUMNS.items()]
        return f"CREATE TABLE {table} ({', '.join(columns)}, PRIMARY KEY (id))"

    def insert(self, table):
        def cell(name):
            if (table, name) not in self.required and self.chance(0.25):
                return "NULL"
            return str(self.pick(0, 1, 2, 3) + (self.pick(0, 0.25, 0.75) if name in FRACTIONS else 0))

        keys = [key for key in range(6) if self.chance(0.7)] or [1]
        rows = ", ".join(f"({', '.join(str(key) if name == 'id' else cell(name) for name in COLUMNS)})" for key in keys)
        return f"INSERT INTO {table} VALUES {rows}"

    def source(self):
        """An item of FROM. In a UNION or CASE, the first branch of each fraction is an integer."""
        table = self.pick(*TABLES)
        match self.pick("table", "table", "union", "case"):
            case "table":
                return table
            case "union":
                narrow = ", ".join(f"{self.pick(*INTEGERS)} AS {name}" for name in FRACTIONS)
                return f"(SELECT id, k, n, {narrow} FROM {table} UNION ALL SELECT * FROM {self.pick(*TABLES)})"
            case "case":
                cases = [f"CASE WHEN id = 1 THEN {self.pick(0, 'k')} ELSE {name} END AS {name}" for name in FRACTIONS]
                return f"(SELECT id, k, n, {', '.join(cases)} FROM {table})"

    def rows(self, inner, conditions, depth):
        """The FROM and WHERE of a subquery."""
        if depth > 0 and self.chance(0.2):
            conditions = [*conditions, self.condition(inner, depth - 1)]
        elif self.chance(0.3):
            conditions = [*conditions, self.comparison(inner)]
        return f"FROM {self.pick(*TABLES)} {inner}{' WHERE ' * bool(conditions)}{' AND '.join(conditions)}"

    def comparison(self, row):
        return f"{self.column(row)} {self.pick(*COMPARISONS)} {self.pick(0, 1, 2, 1.75, 9)}"

    def links(self, inner, outer):
        return [f"{inner}.{self.pick(*INTEGERS)} = {self.column(outer)}"] if self.chance(0.6) else []

    def scalar(self, row, depth):
        inner = self.alias()
        selected = self.column(inner)
        match self.pick("aggregate", "first", "constant key", "lookup"):
            case "aggregate":
                function = self.pick("min", "max", "sum", "count")
                return f"(SELECT {function}({selected}) {self.rows(inner, self.links(inner, row), 0)})"
            case "first":
                return f"(SELECT {selected} {self.rows(inner, [], depth)} ORDER BY {inner}.id DESC LIMIT 1)"
            case "constant key":
                key = self.pick(1, 2, 9)
            case "lookup":
                key = f"{row}.{self.pick('id', 'k', 'n', 'd')}"
                selected = self.pick(selected, selected, f"coalesce({selected}, 7)", f"{selected} + {row}.k")
        if depth > 0 and self.chance(0.15):
            selected, depth = self.scalar(inner, 0), 0
        return f"(SELECT {selected} {self.rows(inner, [f'{inner}.id = {key}'], depth)}{self.pick('', '', ' LIMIT 1')})"

    def value(self, row, depth):
        match self.pick("scalar", "default", "default", "case"):
            case "scalar":
                return self.scalar(row, depth)
            case "default":
                return f"coalesce({self.scalar(row, depth)}, {self.pick(0, 2, self.column(row))})"
            case "case":
                return f"CASE WHEN {self.condition(row, 0)} THEN 1 ELSE {self.column(row)} END"

    def condition(self, row, depth):
        inner = self.alias()
        links = self.links(inner, row)
        operator = self.pick(*COMPARISONS)
        negation = self.pick("", "NOT ")
        match self.pick("exists", "exists", "list", "null", "compared"):
            case "exists":
                if self.chance(0.7):
                    links.append(f"{self.column(inner)} {operator} {row}.{self.pick(*FRACTIONS)}")
                limit = self.pick("", "", "", " LIMIT 1", f" ORDER BY {inner}.id LIMIT 2")
                test = f"{negation}EXISTS (SELECT 1 {self.rows(inner, links, 0)}{limit})"
            case "list":
                tested = self.scalar(row, 0) if depth > 0 and self.chance(0.2) else self.column(row)
                how = self.pick("IN", "NOT IN", f"{operator} {self.pick('ANY', 'ALL')}")
                test = f"{tested} {how} (SELECT {self.column(inner)} {self.rows(inner, links, 0)})"
            case "null":
                test = f"{self.scalar(row, depth)} IS {negation}NULL"
            case "compared":
                scalar = self.scalar(row, depth)
                test = f"{self.column(row)} {operator} {self.pick(scalar, f'coalesce({scalar}, 1)')}"
        return f"({test} {self.pick('AND', 'OR')} {self.comparison(row)})" if self.chance(0.2) else test

    def query(self):
        """A query that a view can have too."""
        source = f"{self.source()} o"
        column = self.column("o")
        table = self.pick(*TABLES)
        match self.pick(*["filter"] * 5, *["value"] * 2, "union", "sums", "casts", "total", "unused", "quotient"):
            case "filter":
                return f"SELECT o.id, {column} AS x FROM {source} WHERE {self.condition('o', 1)}"
            case "value":
                return f"SELECT o.id, {self.value('o', 1)} AS x FROM {source}"
            case "union":
                union = f"SELECT id AS x FROM {table} UNION ALL SELECT {self.scalar('o', 0)} AS x FROM {source}"
                if self.chance(0.5):
                    return f"SELECT coalesce(x, 8) AS x FROM ({union}) u"
                return f"SELECT w.id FROM {self.pick(*TABLES)} w WHERE w.id NOT IN ({union})"
            case "sums":
                call = self.pick("sum(CASE WHEN {} THEN 1 ELSE 0 END)", "count(*) FILTER (WHERE {})")
                x, y = (call.format(self.condition("o", 0)) for _ in range(2))
                return f"SELECT {x} AS x, {y} AS y FROM {source}"
            case "casts":
                sums = f"sum({column}) AS x, sum(CAST({column} AS DOUBLE)) AS y"
                return f"SELECT o.k, CAST(o.k AS DOUBLE) AS wide, {sums} FROM {source} GROUP BY 1, 2"
            case "total":
                total = f"(SELECT {self.pick('sum', 'max', 'count')}({self.column('i')}) AS x {self.rows('i', [], 0)}) t"
                join = self.pick("{0} CROSS JOIN {1}", "{1}, {0}", "{0} LEFT JOIN {1} ON true", "{0} JOIN {1} ON o.d < t.x")
                return f"SELECT o.id, {column} - t.x AS x FROM {join.format(source, total)}"
            case "unused":
                return f"WITH unused AS (SELECT * FROM {table}) SELECT o.id, {column} AS x FROM {source}"
            case "quotient":
                return f"SELECT o.k, sum(o.p * o.p * 9000) / nullif(sum(o.p), 0) AS x FROM {source} GROUP BY o.k"

    def joins(self):
        """A query of several tables. Its filters are mostly on the last one, so a view tends to reorder its joins."""
        rows = [self.alias()]
        tables = f"{self.pick(*TABLES)} {rows[0]}"
        for _ in range(self.pick(2, 2, 3)):
            row = self.alias()
            table = self.pick(*TABLES)
            if self.chance(0.15):
                table = f"(SELECT * FROM {table} WHERE {self.comparison(table)})"
            on = f"{self.pick(*rows, rows[-1])}.{self.pick(*INTEGERS)} = {row}.{self.pick('id', 'id', 'k')}"
            if self.chance(0.2):
                on += f" AND {self.comparison(self.pick(*rows, row))}"
            tables += f" {self.pick(*['JOIN'] * 5, 'LEFT JOIN', 'LEFT JOIN', 'RIGHT JOIN')} {table} {row} ON {on}"
            rows.append(row)

        def condition(row):
            other = self.pick(*rows)
            return self.pick(
                self.condition(row, 0),
                self.condition(row, 0),
                f"{row}.{self.pick(*INTEGERS)} {self.pick('IN (0, 1, 3)', 'BETWEEN 1 AND 3', '< 3')}",
                f"({row}.k > 0 OR {row}.id IS NULL)",
                f"{self.column(row)} {self.pick(*COMPARISONS)} {self.column(other)}",
                f"({row}.k < 2 AND {other}.n > 0 OR {row}.k = 3 AND {other}.n < 3)",
            )

        filtered = [rows[-1], self.pick(*rows)][: self.pick(1, 1, 2)]
        items = ", ".join(f"{self.column(row)} AS {row}_x" for row in rows)
        return f"SELECT {items} FROM {tables} WHERE {' AND '.join(map(condition, filtered))}"

    def write(self, table):
        match self.pick("insert", "insert", "copy", "update", "update", "delete", "page"):
            case "insert":
                return self.insert(table)
            case "copy":
                cells = ", ".join(f"coalesce(o.{name}, 0) AS {name}" for name in COLUMNS)
                is_new = f"o.id > coalesce((SELECT z.id FROM {table} z ORDER BY z.id DESC LIMIT 1), -1)"
                rows = f"FROM {self.pick(*TABLES)} o WHERE {is_new} AND {self.condition('o', 0)}"
                return f"INSERT INTO {table} SELECT {cells} {rows}"
            case "update":
                change = f"{self.pick(*FRACTIONS)} = coalesce({self.scalar(table, 0)}, 1)"
                return f"UPDATE {table} SET {change} WHERE {self.condition(table, 0)}"
            case "delete":
                return f"DELETE FROM {table} WHERE {self.condition(table, 1)}"
            case "page":
                return f"DELETE FROM {table} WHERE id IN (SELECT x FROM ({Sorts(self).page(2)}) p)"


class Sorts:
    """Draws one query of sorts, pages, joins, groups and windows. Each part has the integer columns x, y and z.

    Every order names all three columns. So rows that tie are equal, and the query has one result.
    """

    def __init__(self, generator):
        self.pick, self.chance, self.alias = generator.pick, generator.chance, generator.alias
        self.usual_order = self.new_order()

    def shuffled(self, *choices):
        rest = list(choices)
        return [rest.pop(self.pick(*range(len(rest)))) for _ in choices]

    def new_order(self):
        directions = ["", "", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
        return [f"{column}{self.pick(*directions)}" for column in self.shuffled(*"xyz")]

    def order(self, row):
        """Most parts of a query have the same order, so that the optimizer finds sorts to remove."""
        return ", ".join(f"{row}.{key}" for key in (self.usual_order if self.chance(0.7) else self.new_order()))

    def select(self, values):
        return f"SELECT {', '.join(f'{value} AS {name}' for value, name in zip(values, 'xyz'))}"

    def part(self, depth):
        """An item of FROM, and its alias."""
        draw = self.pick(self.table, self.page, self.page, self.join, self.join, self.groups, self.window)
        row = self.alias()
        return f"({(draw if depth > 0 else self.table)(depth)}) {row}", row

    def table(self, _depth, name=None):
        condition = self.pick("", "", "", "", f" WHERE k = {self.pick(1, 2)}", " WHERE k + 1 = 2", " WHERE n > 0")
        return f"{self.select(self.shuffled(*INTEGERS))} FROM {name or self.pick(*TABLES)}{condition}"

    def limit(self):
        limit, offset = f" LIMIT {self.pick(1, 2, 3, 9)}", f" OFFSET {self.pick(1, 2, 3)}"
        return self.pick(limit, offset, limit + offset, limit + offset)

    def page(self, depth):
        """It may drop a sort key."""
        rows, row = self.part(depth - 1)
        rest = f"FROM {rows} ORDER BY {self.order(row)}{self.limit()}"
        if self.chance(0.6):
            return f"SELECT * {rest}"
        first, second, _ = self.shuffled(*"xyz")
        return f"{self.select(['p', 'q', 'p'])} FROM (SELECT {row}.{first} AS p, {row}.{second} AS q {rest}) {self.alias()}"

    def join(self, depth, large=None):
        """ON mostly compares a selected column with a constant."""
        sides = [self.part(depth - 1), large or self.part(depth - 1)]
        (left, a), (right, b) = self.shuffled(*sides)
        fixed = f"{self.pick(a, b, b)}.{self.pick(*'xyz')}"
        on = f"{a}.{self.pick(*'xyz')} {self.pick('=', '=', '=', '<')} {b}.{self.pick(*'xyz')}"
        if self.chance(0.7):
            on += f" AND {fixed} = {self.pick(0, 1, 2)}"
        values = self.shuffled(fixed, f"{a}.{self.pick(*'xyz')}", f"{b}.{self.pick(*'xyz')}")
        return f"{self.select(values)} FROM {left} {self.pick('', 'LEFT ', 'LEFT ', 'RIGHT ', 'FULL ')}JOIN {right} ON {on}"

    def groups(self, depth, part=None):
        rows, row = part or self.part(depth - 1)
        first, second, _ = (f"{row}.{column}" for column in self.shuffled(*"xyz"))
        values, keys = self.pick(
            ([first, f"max({second})", "count(*)"], first),
            ([first, second, "count(*)"], f"{first}, {second}"),
            ([first, f"min({second})", "count(*)"], f"ROLLUP ({first})"),
        )
        return f"{self.select(self.shuffled(*values))} FROM {rows} GROUP BY {keys}"

    def window(self, depth):
        rows, row = self.part(depth - 1)
        first, second, third = (f"{row}.{column}" for column in self.shuffled(*"xyz"))
        partition = self.pick("", f"PARTITION BY {first} ")
        rank = f"{self.pick('row_number', 'rank')}() OVER ({partition}ORDER BY {self.order(row)})"
        call = self.pick(f"CAST({rank} AS BIGINT)", f"sum({third}) OVER ({partition})")
        return f"{self.select(self.shuffled(first, second, call))} FROM {rows}"

    def query(self):
        rows, row = self.part(self.pick(1, 2, 2, 3))
        return self.sorted(rows, row, self.limit() * self.chance(0.3))

    def large_query(self):
        """The groups of a join with the large table."""
        large, joined, grouped = self.alias(), self.alias(), self.alias()
        join = self.join(1, (f"({self.table(0, 'large')}) {large}", large))
        groups = self.groups(0, (f"({join}) {joined}", joined))
        return self.sorted(f"({groups}) {grouped}", grouped, " LIMIT 20")

    def sorted(self, rows, row, limit):
        return f"SELECT * FROM {rows} ORDER BY {self.order(row)}{limit}"


def numbers(rows, is_ordered):
    """Rows of floats, sorted unless their order counts. NULL becomes infinity."""
    rows = [tuple(math.inf if cell is None else float(cell) for cell in row) for row in rows]
    return rows if is_ordered else sorted(rows)


def are_equal(found, expected):
    """DuckDB's quotients are DOUBLEs, so the last digits may differ."""
    cells = zip(itertools.chain(*found), itertools.chain(*expected), strict=True)
    return len(found) == len(expected) and all(math.isclose(a, b, rel_tol=1e-12) for a, b in cells)


class Run:
    """One seed on both systems."""

    def __init__(self, server, reference, seed):
        self.server = server
        self.reference = reference
        self.generator = Generator(seed)
        self.seed = seed
        self.unprinted = list(LARGE)
        self.compared = 0
        self.failures = 0

    def fail(self, sql, why):
        """The output of one seed is a script that repeats its failures."""
        print(*(f"{line};" for line in [*self.unprinted, sql]), f"-- seed {self.seed} FAILED: {why}", sep="\n", flush=True)
        self.unprinted.clear()
        self.failures += 1
        return False

    def on_server(self, sql):
        try:
            self.server.execute(sql)
        except psycopg.Error as error:
            return self.fail(sql, error)
        self.unprinted.append(sql)
        return True

    def on_both(self, sql):
        if self.on_server(sql):
            self.reference.execute(sql.replace("INSERT", "INSERT OR REPLACE"))

    def compare(self, sql, meaning=None, is_ordered=False):
        expected = numbers(self.reference.execute(meaning or sql).fetchall(), is_ordered)
        try:
            found = numbers(self.server.execute(sql).fetchall(), is_ordered)
        except psycopg.Error as error:
            return self.fail(sql, error)
        self.compared += 1
        return are_equal(found, expected) or self.fail(sql, f"{found}, but DuckDB has {expected}".replace("inf", "NULL"))

    def play(self):
        draw = self.generator
        empty = draw.pick(*TABLES, None)
        for table in TABLES:
            self.on_both(draw.create(table))
            if table != empty:
                self.on_both(draw.insert(table))

        views = {}
        for view, query in {"v1": draw.query(), "v2": draw.query(), "v3": draw.query(), "v4": draw.joins()}.items():
            is_created = self.on_server(f"CREATE MATERIALIZED VIEW {view} AS {query}")
            if is_created and self.on_server(f"WAIT FOR MATERIALIZED VIEW {view}"):
                views[view] = query

        for turn in range(5):
            for _ in range(3):
                self.compare(draw.query())
            self.compare(Sorts(draw).query(), is_ordered=True)
            self.compare(Sorts(draw).large_query() if turn == 0 else Sorts(draw).query(), is_ordered=True)
            table = draw.pick(*TABLES)
            self.on_both(draw.write(table))
            # After a wrong write, later differences say nothing.
            if not self.compare(f"SELECT * FROM {table}"):
                return
            self.on_server("FLUSH")
            views = {view: query for view, query in views.items() if self.compare(f"SELECT * FROM {view}", query)}

        for view in views:
            check = f"ADMIN CHECK MATERIALIZED VIEW {view}"
            try:
                if rows := self.server.execute(check).fetchall():
                    self.fail(check, rows)
            except psycopg.Error as error:
                self.fail(check, error)

    def play_small_reads(self):
        """The tables pass through memory, files and a compaction. Some writes are always unflushed."""
        draw = SmallReads(self.generator)
        for table in draw.TABLES:
            create = draw.create(table)
            self.reference.execute(create)
            self.on_server(f"{create} WITH (regions = {draw.pick(1, 1, 3)})")
            self.on_both(draw.load(table))
            for sql in draw.indexes(table):
                self.on_server(sql)
        self.reference.execute(f"CREATE OR REPLACE VIEW totals AS {draw.VIEW}")
        self.on_server(f"CREATE MATERIALIZED VIEW totals AS {draw.VIEW}")
        self.on_server("WAIT FOR MATERIALIZED VIEW totals")
        self.on_server("CREATE INDEX by_n ON totals (n)")
        self.on_server("WAIT FOR INDEX by_n ON totals")

        for upkeep in ["FLUSH", "FLUSH", "COMPACT"]:
            for table in draw.TABLES:
                if draw.chance(0.8):
                    self.on_server(f"ADMIN {upkeep} TABLE {table}")
                for _ in range(2):
                    self.on_both(draw.write(table))
                if not self.compare(f"SELECT count(*), sum(id), sum(k), sum(n) FROM {table}"):
                    return
            for _ in range(12):
                sql, is_ordered = draw.query()
                self.compare(sql, is_ordered=is_ordered)

    def clear(self):
        for table in [*TABLES, *SmallReads.TABLES]:
            self.server.execute(f"DROP TABLE IF EXISTS {table} CASCADE")
            self.reference.execute(f"DROP TABLE IF EXISTS {table}")


def compare_seeds(cluster, seeds):
    """Returns whether all seeds passed."""

    def connect():
        server = psycopg.connect(cluster.dsn(), autocommit=True, prepare_threshold=None)
        server.execute("SELECT * FROM sys.tables")
        return server

    # By default, DuckDB sorts NULL last in both directions.
    settings = {"threads": 1, "autoinstall_known_extensions": False, "default_null_order": "nulls_last_on_asc_first_on_desc"}
    reference = duckdb.connect(config=settings)
    failed = []
    compared = 0
    with until("the server answers", connect, psycopg.Error) as server:
        for sql in LARGE:
            server.execute(sql)
            reference.execute(sql)
        for seed in seeds:
            run = Run(server, reference, seed)
            run.play()
            run.play_small_reads()
            if run.failures:
                failed.append(seed)
            run.clear()
            compared += run.compared
    print(f"{len(seeds)} seeds, {compared} compared results, failed seeds: {failed or 'none'}")
    return not failed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=pathlib.Path, help="the path of seedbed")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=6, help="the number of seeds")
    arguments = parser.parse_args()
    owner = unittest.TestCase()
    try:
        cluster = Cluster(owner, arguments.program.resolve())
        return compare_seeds(cluster, range(arguments.first, arguments.first + arguments.seeds))
    finally:
        owner.doCleanups()


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
