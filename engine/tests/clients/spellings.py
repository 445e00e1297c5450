"""Compares PostgreSQL's spellings on the real server with PostgreSQL, as queries and as views, through writes.

PostgreSQL lacks TimescaleDB's `time_bucket`. DuckDB has it with the same origins, and is its reference.
"""

import datetime
import decimal
import itertools
import pathlib
import sys
import unittest

import duckdb
import psycopg
from cluster import Cluster, until
from peers import Postgres

TABLES = [
    "CREATE TABLE shops (id integer NOT NULL, name character varying, zone text, CONSTRAINT shops_pkey PRIMARY KEY (id))",
    """CREATE TABLE sales (id integer CONSTRAINT sales_pkey PRIMARY KEY, shop integer, qty bigint, sold timestamp(6),
        due date, state character varying DEFAULT 'new'::character varying)""",
    "INSERT INTO shops VALUES (1, ' north ', 'Europe/Berlin'), (2, 'south', 'America/New_York'), (3, 'idle', NULL)",
    # In Berlin, 02:30 is skipped on 31 March and occurs twice on 27 October.
    """INSERT INTO sales VALUES (1, 1, 3, '2024-03-09 23:30:00', '2024-03-10', 'paid'), (2, 1, 4, '2024-03-31 02:30:00', NULL, 'a b'),
        (3, 2, 2, '2024-10-27 02:30:00', '1999-12-31', NULL), (4, NULL, NULL, NULL, '2000-01-03', 'paid')""",
]

WRITES = [
    "INSERT INTO sales VALUES (5, 2, 7, '1969-12-31 23:59:59.5')",
    "INSERT INTO sales SELECT id + 10, shop FROM sales WHERE id < 3",
    "UPDATE shops SET name = 'west' WHERE id = 2",
    "DELETE FROM sales WHERE id = 1",
]

BERLIN = "((sold AT TIME ZONE 'UTC'::text) AT TIME ZONE 'Europe/Berlin'::text)"
ZONED = [BERLIN, "(sold AT TIME ZONE 'Europe/Berlin')", "timezone('Asia/Tokyo'::text, sold::timestamp with time zone)"]
USES = ["{}", "{}::timestamp", "{}::date", "extract(hour FROM {})", "date_trunc('day', {})::timestamp(3)", "{} > '2024-03-10 00:15:00'"]

# Expressions over `sales`. Each list is one query.
EXPRESSIONS = [
    *([use.format(time) for use in USES] for time in ZONED),
    [f"{BERLIN} AT TIME ZONE 'Asia/Tokyo'", "sold AT TIME ZONE 'utc'", "'2024-01-01 10:00+02' AT TIME ZONE 'Asia/Tokyo'"],
    ["due AT TIME ZONE 'America/New_York'", "date_trunc('day', sold::timestamptz) AT TIME ZONE 'Asia/Tokyo'"],
    [
        "(sold::timestamptz - '1 day'::interval) AT TIME ZONE 'Asia/Tokyo'",
        "(INTERVAL '1 hour' + date_trunc('day', sold::timestamptz)) AT TIME ZONE 'Asia/Tokyo'",
        "sold::timestamptz AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo'",
        "due AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo'",
        "(due + INTERVAL '1 day') AT TIME ZONE 'Asia/Tokyo'",
        "date_bin('3600', sold, TIMESTAMP '1960-01-01')",
        "sold + INTERVAL '01:30.5'",
    ],
    ["date_part('hour'::text, sold)", "date_part(('epoch'::character varying)::text, sold - due::timestamp)", "date(sold)", "date(due)"],
    ["qty::character varying", "(state)::bpchar", "qty::pg_catalog.int4", "qty::dec(5, 1)", "pg_catalog.upper(state)"],
    ["sold + '01:30:00'::interval", "sold - '1 day -00:00:01.5'::interval", "sold + INTERVAL '00:05'", "sold + '2h'::interval"],
    ["sold - due::timestamp < '36:00:00'::interval"],
    [
        "qty = ANY (ARRAY[2, 3])",
        "qty <> ALL (ARRAY[2, NULL])",
        "(state)::text = ANY ((ARRAY['paid'::character varying, 'x'::character varying])::text[])",
        """state = ANY ('{"a b", paid}'::text[])""",
        "qty = ANY ('{}'::bigint[])",
        "NOT due = ANY (ARRAY['2024-03-10'::date])",
    ],
    ["state ~~ 'p%'::text", "state !~~* 'P%'::text", "state ~ '.*'::text", "qty IS DISTINCT FROM 3 AND shop IS NOT DISTINCT FROM 1 OR id = 3"],
]

QUERIES = [
    "SELECT public.shops.id, TRIM(BOTH FROM name) AS a, TRIM(LEADING FROM name) AS b FROM public.shops",
    "SELECT public.id, x.qty FROM shops AS public JOIN \"public\".sales x ON x.shop = public.id",
    "SELECT x.id, (x.sold AT TIME ZONE 'UTC') AT TIME ZONE s.zone AS seen FROM sales x JOIN shops s ON s.id = x.shop",
    "SELECT sold AT TIME ZONE 'Europe/Berlin' AS seen, count(*) AS n FROM sales GROUP BY 1",
    "SELECT date(sold), count(*) AS n FROM sales GROUP BY date(sold)",
    "SELECT shop, state, count(*) AS n FROM sales GROUP BY (shop, state)",
    "SELECT s.*, sum(x.qty) AS n FROM shops s LEFT JOIN sales x ON x.shop = s.id GROUP BY s.id",
    "SELECT s.id AS k, upper(name) AS u, count(*) AS n FROM sales x LEFT JOIN shops s ON x.shop = s.id GROUP BY 1 HAVING zone IS NULL",
    "SELECT s.id AS k, max(qty) AS n FROM sales x JOIN shops s ON x.shop = s.id GROUP BY k, state ORDER BY s.name, n LIMIT 2",
]

# The list of columns, and the query.
NAMED = [
    ("(a, b, c, d)", "SELECT s.id, x.id, 0, 0 FROM shops s JOIN sales x ON x.shop = s.id"),
    ("(n)", "SELECT shop AS k, count(*) AS m FROM sales GROUP BY k ORDER BY m, k LIMIT 2"),
    ("(a, b, c)", "SELECT * FROM shops UNION ALL SELECT id, state, state FROM sales"),
]

WIDTHS = ["INTERVAL '5 hours'", "'7 days'::interval", "INTERVAL '1 month'", "INTERVAL '5 months'"]
BUCKETS = [
    [f"time_bucket({width}, sold{third})" for width in WIDTHS]
    for third in ["", ", TIMESTAMP '2001-02-07 03:00:00'", ", INTERVAL '90 minutes'"]
] + [[f"time_bucket({width}, due)" for width in WIDTHS[1:]]]

# A view refuses these.
GROUPS = ["ROLLUP (x.state)", "CUBE (x.state, x.due)", "GROUPING SETS ((x.state), ())"]
TOTALS = [
    "FROM shops s WHERE EXISTS (SELECT 1 {} HAVING sum(qty) > 5)",
    "FROM shops s WHERE NOT EXISTS (SELECT 1 {} HAVING count(*) > 1)",
    "FROM shops s WHERE EXISTS (SELECT 1 {} HAVING grouping(x.state) = 0)",
    "FROM shops s WHERE s.id + 6 IN (SELECT sum(qty) {})",
    "FROM shops s WHERE s.id = 2 OR s.id + 4 < ANY (SELECT max(qty) + 2 {})",
    "FROM shops s WHERE s.id + 1 <> ALL (SELECT count(*) {} HAVING count(*) > 0)",
    "FROM shops s WHERE 2 IN (SELECT count(*) {})",
    ", t.n FROM shops s LEFT JOIN LATERAL (SELECT sum(qty) AS n {}) t ON true",
    ", t.n FROM shops s, LATERAL (SELECT count(*) AS n {}) t WHERE t.n > 1",
]


def selecting(expressions):
    return f"SELECT id, {', '.join(f'{one} AS x{at}' for at, one in enumerate(expressions))} FROM sales"


def plain(cell):
    """The systems differ in the types of numbers. A view stores an instant as a TIMESTAMP in UTC."""
    if isinstance(cell, datetime.datetime) and cell.tzinfo:
        return cell.astimezone(datetime.UTC).replace(tzinfo=None)
    return float(cell) if type(cell) in (int, decimal.Decimal) else cell


def rows(system, sql):
    return sorted((tuple(map(plain, row)) for row in system.execute(sql).fetchall()), key=repr)


class Spellings(unittest.TestCase):
    def setUp(self):
        cluster = Cluster(self, PROGRAM)

        def connect():
            server = psycopg.connect(cluster.dsn(), autocommit=True, prepare_threshold=None)
            server.execute("SELECT * FROM sys.tables")
            return server

        self.server = self.enterContext(until("the server answers", connect, psycopg.Error))
        self.postgres = self.enterContext(psycopg.connect(self.enterContext(Postgres()).dsn, autocommit=True))
        self.duckdb = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
        for sql in TABLES:
            self.write(sql)

    def write(self, sql):
        self.server.execute(sql)
        self.postgres.execute(sql)
        self.duckdb.execute("CREATE OR REPLACE TABLE sales (id INT, sold TIMESTAMP, due DATE)")
        if sql not in TABLES[:-1]:
            self.duckdb.executemany("INSERT INTO sales VALUES (?, ?, ?)", self.postgres.execute("SELECT id, sold, due FROM sales").fetchall())

    def test_queries_and_views_have_the_rows_of_the_reference(self):
        cases = [(self.postgres, "", query) for query in [*map(selecting, EXPRESSIONS), *QUERIES]]
        cases += [(self.postgres, columns, query) for columns, query in NAMED]
        cases += [(self.duckdb, "", selecting(buckets)) for buckets in BUCKETS]
        views = {}
        for number, (reference, columns, query) in enumerate(cases):
            with self.subTest(query):
                data = "WITH NO DATA" if number % 2 else "WITH DATA"
                self.server.execute(f"CREATE MATERIALIZED VIEW public.v{number} {columns} AS {query} {data}")
                views[f"v{number}"] = reference, query
        for view in views:
            self.server.execute(f"WAIT FOR MATERIALIZED VIEW {view}")

        for writes in [[], WRITES]:
            for sql in writes:
                self.write(sql)
            self.server.execute("FLUSH")
            for view, (reference, query) in views.items():
                with self.subTest(query):
                    self.assertEqual(rows(self.server, query), rows(reference, query))
                    self.assertEqual(rows(self.server, f"SELECT * FROM {view}"), rows(reference, query))
                    self.assertEqual(rows(self.server, f"ADMIN CHECK MATERIALIZED VIEW {view}"), [])

        query = "SELECT s.id, s.name, count(*) FROM shops s GROUP BY s.id, ROLLUP (s.name)"
        self.assertEqual(rows(self.server, query), rows(self.postgres, query))
        for groups, form in itertools.product(GROUPS, TOTALS):
            query = "SELECT s.id " + form.format(f"FROM sales x WHERE x.shop = s.id GROUP BY {groups}")
            with self.subTest(query):
                self.assertEqual(rows(self.server, query), rows(self.postgres, query))


if __name__ == "__main__":
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main()
