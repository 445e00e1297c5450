"""psql and psycopg 3 against the real server.

Usage: python postgres.py PATH_OF_SEEDBED [arguments of unittest]
"""

import collections
import concurrent.futures
import contextlib
import csv
import datetime
import decimal
import io
import itertools
import json
import os
import pathlib
import select
import subprocess
import sys
import tempfile
import threading
import unittest

import psycopg
import pyarrow.parquet
from cluster import Cluster, until
from psycopg import errors
from psycopg.types import numeric

FLIGHTS = pathlib.Path(__file__).parents[3] / "scenarios/data/flights-2013-01.parquet"

CREATE_FLIGHTS = """CREATE TABLE flights (origin TEXT, carrier TEXT, flight INT, sched_dep TIMESTAMP, dep_delay INT,
    arr_delay INT, air_time INT, dest TEXT NOT NULL, tailnum TEXT, distance INT,
    PRIMARY KEY (origin, carrier, flight, sched_dep)) WITH (regions = 2)"""

DELAYS = "SELECT carrier, count(*) AS flights, count(tailnum) AS known, sum(dep_delay) AS delay FROM flights GROUP BY carrier"


def flights():
    """The flights as CSV with a header, and the rows of DELAYS as Python computes them."""
    table, text = pyarrow.parquet.read_table(FLIGHTS), io.StringIO()
    writer = csv.DictWriter(text, table.column_names, lineterminator="\n")
    writer.writeheader()
    delays = collections.defaultdict(lambda: [0, 0, 0])
    for row in table.to_pylist():
        writer.writerow(row)
        for at, added in enumerate([1, row["tailnum"] is not None, row["dep_delay"] or 0]):
            delays[row["carrier"]][at] += added
    return text.getvalue(), sorted((carrier, *sums) for carrier, sums in delays.items())


def psql(dsn, script, *flags):
    line = ["psql", "--no-psqlrc", "--no-password", "--set=ON_ERROR_STOP=1", *flags, dsn]
    done = subprocess.run(line, input=script, capture_output=True, text=True)
    return done.stdout if done.returncode == 0 else f"failed: {done.stderr}"


def outcome(db, sql, values):
    """The error, the tag, the columns and the rows of `sql` with untyped text parameters."""
    result = db.pgconn.exec_params(sql.encode(), [None if value is None else str(value).encode() for value in values])
    columns = [(result.fname(at), result.ftype(at), result.fmod(at)) for at in range(result.nfields)]
    rows = [[result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples)]
    return result.error_message, result.command_status, columns, rows


class Clients(unittest.TestCase):
    def test_psql_copies_the_flights_and_reads_a_view(self):
        cluster, (text, delays) = Cluster(self, PROGRAM), flights()
        dsn, source, copy = cluster.dsn(), cluster.folder / "flights.csv", cluster.folder / "copy.csv"
        source.write_text(text)
        script = f"""{CREATE_FLIGHTS};
            \\copy flights FROM '{source}' (FORMAT csv, HEADER)
            CREATE MATERIALIZED VIEW delays AS {DELAYS};
            CREATE INDEX by_dest ON flights (dest);
            WAIT FOR MATERIALIZED VIEW delays TIMEOUT '2m';
            WAIT FOR INDEX by_dest ON flights TIMEOUT '2m';
            \\copy flights TO '{copy}' CSV HEADER
        """
        self.assertEqual(psql(dsn, script).count("COPY 27004"), 2)
        self.assertEqual(sorted(copy.read_text().splitlines()), sorted(text.splitlines()))
        rows = psql(dsn, "SELECT * FROM delays ORDER BY carrier", "--tuples-only", "--no-align")
        self.assertEqual(rows.splitlines(), ["|".join(map(str, row)) for row in delays])

        for command, expected in {
            "\\dt": "public|flights|table|\n",
            "\\dt other*": "",
            "\\dm": "public|delays|materialized view|\n",
            "\\di public.by_*": "public|by_dest|index||flights\n",
        }.items():
            self.assertEqual(psql(dsn, command, "--tuples-only", "--no-align"), expected)
        for command, expected in {
            "\\d flights": ["sched_dep|TIMESTAMP(6)||not null|", "PRIMARY KEY, lsm (origin, carrier,", '"by_dest" lsm (dest)\n'],
            "\\d+ delays": ['Materialized view "public.delays"', "flights|BIGINT|", "GROUP BY carrier;"],
            "\\d by_dest": ['lsm, for table "public.flights"'],
        }.items():
            for part in expected:
                self.assertIn(part, psql(dsn, command, "--no-align"))

    def test_psycopg_copies_the_flights_and_reads_a_view(self):
        text, delays = flights()
        with psycopg.connect(Cluster(self, PROGRAM).dsn(options="-c allow_writes_in_begin=on")) as db:
            db.execute(CREATE_FLIGHTS)
            with db.cursor().copy("COPY flights FROM STDIN (FORMAT csv, HEADER)") as copy:
                copy.write(text)
            db.execute(f"CREATE MATERIALIZED VIEW delays AS {DELAYS}")
            db.execute("WAIT FOR MATERIALIZED VIEW delays TIMEOUT '2m'")
            for binary in (False, True):
                self.assertEqual(db.execute("SELECT * FROM delays ORDER BY carrier", binary=binary).fetchall(), delays)
            with self.assertRaisesRegex(errors.FeatureNotSupported, "ROLLBACK cannot undo"):
                db.rollback()
            self.assertEqual(sum(1 for _ in db.cursor().stream("SELECT * FROM flights WHERE distance > %s", [0])), 27004)
            db.rollback()

    def test_statements_by_key_do_what_planned_ones_do(self):
        cases = {
            "SELECT n + $2, 6 / (n - $2) AS q, s FROM t WHERE {}": [1, 2, 7, -3, None, 2**63 - 1],
            "SELECT CASE WHEN x.n > $2 THEN $2 ELSE n END FROM t x WHERE {}": [1, 9],
            "SELECT round(d, $2), repeat(s, $2) FROM t WHERE {}": [1, 2],
            "SELECT * FROM t WHERE {} AND s <> $2": ["a", "it's"],
            "UPDATE t SET n = n * $2, s = s || $2 WHERE {}": [2, 3, 2**30, None],
            "UPDATE t SET d = d - $2 WHERE {} AND d >= $2": ["0.25", "0.75", "9.99"],
            "UPDATE t SET ts = $2 WHERE {}": ["2024-02-29 12:00:00.1239", "1969-12-31 23:59:59.9995", "never"],
            "DELETE FROM t WHERE {} AND n < $2": [7, 8],
        }
        with psycopg.connect(Cluster(self, PROGRAM).dsn(), autocommit=True) as db:

            def effect(sql, value):
                db.execute("INSERT INTO t VALUES (1, 'a', 7, 'a', 1.55, NULL)")
                return outcome(db, sql, [1, value]), outcome(db, "SELECT * FROM t WHERE k = 1 AND h = 'a'", [])

            # The second table meets the expressions that were compiled for the first.
            for number, most in [("INT", None), ("DOUBLE", 1)]:
                db.execute("DROP TABLE IF EXISTS t")
                db.execute(f"CREATE TABLE t (k INT, h TEXT, n {number} NOT NULL, s TEXT, d DECIMAL(9, 2), ts TIMESTAMP, PRIMARY KEY (k, h))")
                for sql, values in cases.items():
                    for at, value in enumerate(values[:most]):
                        # IN needs the planner, and a new text needs the parser.
                        planned = effect(sql.format(f"k IN ($1) AND h = 'a' /* {number} {at} */"), value)
                        self.assertEqual(effect(sql.format("k = $1 AND h = 'a'"), value), planned, (sql, value))
                        self.assertFalse(at == 0 and planned[0][0], sql)
            for varying in ["now()", "now() + INTERVAL '1 day'", "n + random()"]:
                read = lambda: db.execute(f"SELECT {varying} FROM t WHERE k = 2 AND h = 'a'").fetchone()
                db.execute("INSERT INTO t (k, h, n) VALUES (2, 'a', 0)")
                first = read()
                until(f"{varying} changes", lambda: read() != first)

    def test_psycopg_sends_and_receives_every_type(self):
        values = {
            "BOOLEAN": True,
            "TINYINT": -128,
            "INT UNSIGNED": 2**32 - 1,
            "BIGINT": -(2**63),
            "BIGINT UNSIGNED": 2**64 - 1,
            "REAL": 0.5,
            "DOUBLE": -1e-300,
            "DECIMAL(38, 18)": decimal.Decimal("-12345678901234567890.000000000000000001"),
            "STRING": "it's \\N\t😀",
            "BINARY": b"\x00\\\xff",
            "DATE": datetime.date(1, 1, 1),
            "TIMESTAMP(6)": datetime.datetime(9999, 12, 31, 23, 59, 59, 999999),
        }
        row, nulls = tuple(values.values()), (None,) * len(values)
        with psycopg.connect(Cluster(self, PROGRAM).dsn(), autocommit=True) as db:
            db.execute(f"CREATE TABLE t (k INT PRIMARY KEY, {', '.join(f'c{at} {of}' for at, of in enumerate(values))})")
            for key, mark in enumerate(["%t", "%b"]):
                db.cursor().executemany(f"INSERT INTO t VALUES (%s{f', {mark}' * len(row)})", [(key, *row), (key + 3, *nulls)])
                equal = " AND ".join(f"c{at} = {mark}" for at in range(len(row)))
                self.assertEqual(db.execute(f"SELECT count(*) FROM t WHERE {equal}", row, prepare=True).fetchone(), (key + 1,))
            with db.cursor().copy("COPY t FROM STDIN") as copy:
                copy.write_row((2, *row))
                copy.write_row((5, *nulls))
            for binary in (False, True):
                self.assertEqual(db.execute("SELECT * EXCEPT (k) FROM t ORDER BY k", binary=binary).fetchall(), [row] * 3 + [nulls] * 3)
                later = datetime.timedelta(days=1, seconds=3661.5)
                self.assertEqual(db.execute("SELECT %t, %b", [later, later], binary=binary).fetchone(), (later, later))

    def test_numbers_arrive_exactly_as_python_and_pandas_write_them(self):
        large, small = decimal.Decimal("1.2345678901234567892E+25"), decimal.Decimal("-1E-7")
        with psycopg.connect(Cluster(self, PROGRAM).dsn(), autocommit=True) as db:

            def copy(text, options=""):
                with db.cursor().copy(f"COPY t FROM STDIN (FORMAT csv{options})") as copy:
                    copy.write(text)

            db.execute("CREATE TABLE t (k INT PRIMARY KEY, d DECIMAL(38, 10))")
            with self.subTest("a parameter"):
                self.assertEqual(db.execute("SELECT CAST(%t AS DECIMAL(38, 10))", [large]).fetchone(), (large,))
            with self.subTest("COPY"):
                copy(f'1.0,{large}\n-2.00,{small}\n3,0E-10\n4,""\n', ", FORCE_NULL (d)")
                self.assertEqual(db.execute("SELECT * FROM t ORDER BY k").fetchall(), [(-2, small), (1, large), (3, 0), (4, None)])
            for text, cause in [("1.5,0", "without a fraction"), ("1.2E+5,0", "an exponent"), ('5,""', "FORCE_NULL")]:
                with self.subTest(text), self.assertRaisesRegex(errors.InvalidTextRepresentation, f"line 1.*{cause}"):
                    copy(text)

    def test_a_parameter_keeps_its_width(self):
        with psycopg.connect(Cluster(self, PROGRAM).dsn(), autocommit=True) as db:
            db.execute("CREATE TABLE t (k INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 2147483647)")
            for where in ["k = 1", "k > 0"]:
                sql = f"SELECT n + %s FROM t WHERE {where}"
                self.assertEqual(db.execute(sql, [numeric.Int8(1)]).fetchone(), (2**31,))
                self.assertRaises(errors.NumericValueOutOfRange, db.execute, sql, [numeric.Int4(1)])

    def test_unfinished_copies_share_one_budget(self):
        # The first COPY overdraws the budget of 256 KiB.
        dsn = Cluster(self, PROGRAM, sections="[options]\nwrite_buffer_bytes = 1048576").dsn()
        rows = "".join(f"{k}\t{'x' * 1000}\n" for k in range(500)).encode()
        with psycopg.connect(dsn, autocommit=True) as first, psycopg.connect(dsn, autocommit=True) as second:

            def copy_or_busy():
                with contextlib.suppress(errors.InsufficientResources), second.cursor().copy("COPY t FROM STDIN") as copy:
                    copy.write(rows)
                return second.pgconn.error_message

            first.execute("CREATE TABLE t (k INT PRIMARY KEY, s TEXT); CREATE TABLE u (k INT PRIMARY KEY, s TEXT)")
            second.execute("SET statement_timeout = '2s'")
            with first.cursor().copy("COPY u FROM STDIN") as unfinished:
                unfinished.write(rows)
                first.pgconn.flush()
                self.assertIn(b"unfinished COPYs", until("the second COPY finds no room", copy_or_busy))
                second.execute("RESET statement_timeout; INSERT INTO t VALUES (-1, 'small')")
            self.assertEqual(copy_or_busy(), b"")
            self.assertEqual(second.execute("SELECT (SELECT count(*) FROM t), count(*) FROM u").fetchone(), (501, 500))

    def test_a_backup_pins_no_table_that_has_yet_to_grow(self):
        cluster = Cluster(self, PROGRAM, nodes=2, founders=1)
        with until("the server answers", lambda: psycopg.connect(cluster.dsn(), autocommit=True), psycopg.Error) as db:
            db.execute("CREATE TABLE grows (k INT PRIMARY KEY); CREATE TABLE stays (k INT PRIMARY KEY) WITH (replicas = 1)")
        cluster.run("join", node=2)
        cluster.serve(2)
        until("both nodes answer", lambda: cluster.run("backup", cluster.folder / "saved"), subprocess.CalledProcessError)
        tables = json.loads((cluster.folder / "saved/manifest.json").read_text())["tables"]
        self.assertEqual([table["name"] for table in tables if "placed" in table], ["stays"])

    def test_psycopg_cancels_a_query(self):
        cluster = Cluster(self, PROGRAM, tls=True)
        for sslmode in ("disable", "require"):
            with psycopg.connect(cluster.dsn(sslmode=sslmode), autocommit=True) as db:
                rows = db.cursor().stream("SELECT value FROM generate_series(1, 1000000000000)")
                self.assertEqual(next(rows), (1,))
                with contextlib.closing(rows), self.assertRaisesRegex(errors.QueryCanceled, "the client cancelled"):
                    db.cancel_safe()
                    collections.deque(rows, maxlen=0)
                self.assertEqual(db.execute("SELECT 1").fetchone(), (1,))

    def test_psycopg_learns_why_its_message_is_too_large(self):
        cluster = Cluster(self, PROGRAM, tls=True)
        for sslmode in ("disable", "require"):
            with self.subTest(sslmode), psycopg.connect(cluster.dsn(sslmode=sslmode), autocommit=True) as db:
                self.assertRaisesRegex(errors.ProgramLimitExceeded, "pg_message_bytes", db.execute, "SELECT %s", ["x" * (17 << 20)])


class Transactions(unittest.TestCase):
    def setUp(self) -> None:
        self.dsn = Cluster(self, PROGRAM).dsn()
        self.db = self.enterContext(psycopg.connect(self.dsn, autocommit=True))
        self.db.execute("CREATE TABLE t (k INT PRIMARY KEY, n INT NOT NULL); INSERT INTO t VALUES (1, 7)")

    def assert_rows(self, *rows: tuple[int, int]) -> None:
        self.assertEqual(self.db.execute("SELECT * FROM t ORDER BY k").fetchall(), list(rows))

    def test_a_write_inside_begin_is_refused_before_it_runs(self) -> None:
        writes = ["INSERT INTO t VALUES (2, 0)", "UPDATE t SET n = 0", "DELETE FROM t", "TRUNCATE t", "DROP TABLE t", "COPY t FROM STDIN"]
        writes += ["ALTER TABLE t ADD COLUMN m INT", "CREATE TABLE u (k INT)", "CREATE USER root ROLE admin", "ADMIN FLUSH TABLE t"]
        with psycopg.connect(self.dsn) as db:
            for write, prepare in itertools.product(writes, [False, True]):
                with self.subTest(write, prepare=prepare):
                    self.assertEqual(db.execute("SELECT n FROM t").fetchall(), [(7,)])
                    self.assertRaisesRegex(errors.FeatureNotSupported, "Turn on autocommit", db.execute, write, prepare=prepare)
                    db.rollback()
        self.assert_rows((1, 7))

    def test_a_script_that_ignores_errors_does_not_leave_its_block(self) -> None:
        for start in ["BEGIN ISOLATION LEVEL SERIALIZABLE", "BEGIN; DISCARD ALL", "BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s"]:
            psql(self.dsn, f"{start}; DELETE FROM t; ROLLBACK", "--set=ON_ERROR_STOP=0")
            self.assert_rows((1, 7))

    def test_an_isolation_level_is_kept_or_refused(self) -> None:
        self.db.execute("SET allow_writes_in_begin = on")
        for ask in [
            "BEGIN ISOLATION LEVEL {}",
            "START TRANSACTION READ ONLY, ISOLATION LEVEL {}",
            "BEGIN; SET TRANSACTION ISOLATION LEVEL {}",
            "BEGIN; BEGIN ISOLATION LEVEL {}",
            "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {} READ WRITE",
            "SET default_transaction_isolation = '{}'",
            "SET transaction_isolation = '{}'",
        ]:
            for level in ["SERIALIZABLE", "repeatable read"]:
                self.assertRaisesRegex(errors.FeatureNotSupported, "isolation level", self.db.execute, ask.format(level))
                self.db.rollback()
            for level in ["READ COMMITTED", "read uncommitted"]:
                self.db.execute(ask.format(level))
                self.db.rollback()
        with self.assertRaisesRegex(psycopg.OperationalError, "isolation level"):
            psycopg.connect(self.dsn, options="-c default_transaction_isolation=serializable")

    def test_a_failed_request_reports_its_earlier_writes(self) -> None:
        insert, partial = "INSERT INTO t VALUES (%s, %s)", errors.StatementCompletionUnknown
        self.assertRaises(errors.NotNullViolation, self.db.execute, insert, [2, None])
        self.assertRaisesRegex(partial, "earlier writes", self.db.execute, "INSERT INTO t VALUES (2, 0); SELECT 1 / 0")
        self.assertRaisesRegex(partial, "earlier writes", self.db.cursor().executemany, insert, [(3, 0), (4, None)])
        self.assert_rows((1, 7), (2, 0), (3, 0))


class Access(unittest.TestCase):
    def test_the_command_that_start_prints_works_as_pasted(self) -> None:
        home = self.enterContext(tempfile.TemporaryDirectory())
        line, env = [PROGRAM, "start", "it's a trial?", "--port", "0"], {**os.environ, "SEEDBED_INSECURE": "0"}
        server = self.enterContext(subprocess.Popen(line, cwd=home, env=env, stdout=subprocess.PIPE, text=True))
        self.addCleanup(server.terminate)
        command = next(line for line in server.stdout if line.startswith("  psql "))
        done = subprocess.run(command, shell=True, input="SHOW USERS", capture_output=True, text=True)
        self.assertRegex(done.stdout, r"seedbed +\| admin", done.stderr)
        self.assertIn("no password supplied", psql(command.split("'")[1].split("?")[0], "SELECT 1"))

    def test_the_first_user_ends_each_connection_without_a_password(self) -> None:
        cluster = Cluster(self, PROGRAM, nodes=2)
        connect = lambda node: psycopg.connect(cluster.dsn(node), autocommit=True)
        creator, busy, idle = [self.enterContext(until("a login", lambda: connect(at), psycopg.OperationalError)) for at in (1, 2, 2)]
        creator.execute("CREATE USER root PASSWORD 'sesame' ROLE admin")
        self.assertRaisesRegex(errors.InvalidAuthorizationSpecification, "needs a password", creator.execute, "SELECT 1")
        with self.assertRaisesRegex(errors.InvalidAuthorizationSpecification, "needs a password"):
            until("the other node ends a busy connection", lambda: not busy.execute("SHOW ALL"))
        until("it ends an idle one", lambda: select.select([idle.pgconn.socket], [], [], 0)[0])
        self.assertRaises(psycopg.OperationalError, idle.execute, "SELECT 1")
        self.assertTrue(creator.closed and busy.closed and idle.closed)

    def test_a_wrong_password_a_wrong_certificate_and_a_forbidden_write_are_refused(self):
        cluster = Cluster(self, PROGRAM, postgres='client_ca = "certs/ca.crt"', tls=True, log="trace", secure=True)
        certs, foreign = cluster.folder / "certs", cluster.folder / "foreign"
        for folder in (certs, foreign):
            cluster.run("certs", "--user", "guest", "--out", folder)
        own = {"sslmode": "verify-full", "sslrootcert": certs / "ca.crt", "user": "guest", "password": "open-sesame"}
        own |= {"sslcert": certs / "user-guest.crt", "sslkey": certs / "user-guest.key"}
        until("the port says what to run", lambda: "CREATE USER" in psql(cluster.dsn(**own), "SELECT 1"))
        cluster.run("sql", "CREATE USER root PASSWORD 'close-sesame' ROLE admin", "CREATE TABLE t (k INT PRIMARY KEY)")
        admin = cluster.dsn(**own | {"user": "root", "password": "close-sesame"})
        self.assertEqual(psql(admin, "CREATE USER guest PASSWORD 'open-sesame'"), "CREATE USER\n")
        self.assertNotIn("sesame", psql(admin, "ALTER USER guest PASSWORD sesame", "--set=VERBOSITY=verbose"))

        with psycopg.connect(cluster.dsn(**own), autocommit=True) as db:
            self.assertEqual(db.execute("SELECT count(*) FROM t").fetchone(), (0,))
            self.assertRaises(errors.InsufficientPrivilege, db.execute, "INSERT INTO t VALUES (%s)", [1])
        for changed, cause in [
            ({"password": "wrong-sesame"}, "password authentication failed"),
            ({"user": "seedbed"}, "password authentication failed"),
            ({"sslmode": "disable"}, "requires TLS"),
            ({"sslcert": "missing", "sslkey": "missing"}, "certificate required"),
            ({"sslcert": foreign / "user-guest.crt", "sslkey": foreign / "user-guest.key"}, "alert"),
            ({"sslrootcert": foreign / "ca.crt"}, "certificate verify failed"),
        ]:
            self.assertIn(cause, psql(cluster.dsn(**own | changed), "SELECT 1"))
            self.assertRaisesRegex(psycopg.OperationalError, cause, psycopg.connect, cluster.dsn(**own | changed))

        self.assertIn("password authentication failed", (cluster.folder / "node1.log").read_text())
        for file in cluster.folder.rglob("*"):
            self.assertFalse(file.is_file() and b"sesame" in file.read_bytes(), file)


class Crashes(unittest.TestCase):
    def test_kill_9_during_a_fill_loses_no_acknowledged_row(self):
        cluster, query = Cluster(self, PROGRAM, nodes=3), "SELECT k % 7 AS g, count(*) AS n, sum(k) AS total FROM t GROUP BY k % 7"

        def run(sql):
            """For statements that may run twice."""

            def attempt():
                with psycopg.connect(cluster.dsn(min(cluster.processes)), autocommit=True) as db:
                    cursor = db.execute(sql)
                    return [cursor.fetchall() if cursor.description else None]

            return until(sql, attempt, psycopg.OperationalError)[0]

        acknowledged, stop = {node: [] for node in cluster.nodes}, threading.Event()

        def write(node):
            keys = itertools.count(node * 10**9)
            while not stop.wait(0.1):
                try:
                    with psycopg.connect(cluster.dsn(node), autocommit=True) as db:
                        while not stop.wait(0.05):
                            db.execute("INSERT INTO t VALUES (%s)", [key := next(keys)])
                            acknowledged[node].append(key)
                except psycopg.OperationalError:
                    pass

        def await_progress():
            """Returns when each running node has acknowledged a row, and the fill has advanced without ending."""
            rows = lambda: run("SELECT rows_done FROM sys.fills")[0][0] or 0
            done, written = rows(), {node: len(acknowledged[node]) for node in cluster.processes}
            until("writes succeed", lambda: all(len(acknowledged[node]) > count for node, count in written.items()))
            until("the fill advances", lambda: rows() > done)
            self.assertRaises(errors.ObjectNotInPrerequisiteState, self.read_view, cluster)

        run("CREATE TABLE IF NOT EXISTS t (k BIGINT PRIMARY KEY)")
        run("INSERT INTO t SELECT value FROM generate_series(1, 10000)")
        run(f"CREATE MATERIALIZED VIEW IF NOT EXISTS v WITH (fill_chunk_rows = 25, fill_rate_limit = 25) AS {query}")
        writers = [threading.Thread(target=write, args=[node], daemon=True) for node in cluster.nodes]
        self.addCleanup(stop.set)
        for writer in writers:
            writer.start()
        await_progress()
        leader = int(until("a leader", lambda: run("SELECT node FROM sys.regions WHERE table_name = 't' AND is_leader"))[0][0])
        cluster.kill(leader)
        await_progress()
        cluster.serve(leader)
        await_progress()
        cluster.kill(*cluster.nodes)
        cluster.serve(*cluster.nodes)
        await_progress()
        stop.set()
        for writer in writers:
            writer.join()

        run(f"ALTER JOB {run('SELECT job_id FROM sys.fills')[0][0]} SET rate_limit = 1000000")
        run("WAIT FOR MATERIALIZED VIEW v TIMEOUT '2m'")
        stored = {key for (key,) in run("SELECT k FROM t")}
        self.assertEqual(set(itertools.chain(range(1, 10001), *acknowledged.values())) - stored, set())
        until("the view equals its query", lambda: sorted(run("SELECT * FROM v")) == sorted(run(query)))
        self.assertEqual(run("ADMIN CHECK MATERIALIZED VIEW v"), [])

    def test_a_reader_runs_throughout_a_replacement(self):
        cluster, stop, seen = Cluster(self, PROGRAM, nodes=3), threading.Event(), []
        first, *_, last = cluster.nodes
        query = "SELECT k % 7 AS g, count(*) AS n, {} AS version FROM t GROUP BY k % 7"

        def read():
            """Each read follows a write and a FLUSH, and must have all rows."""
            with psycopg.connect(cluster.dsn(last), autocommit=True) as reader:
                for rows in itertools.count(1001):
                    is_last = stop.is_set()
                    reader.execute("INSERT INTO t VALUES (%s)", [rows])
                    reader.execute("FLUSH")
                    [(version, found)] = reader.execute("SELECT version, sum(n) FROM v GROUP BY version").fetchall()
                    self.assertEqual(found, rows)
                    seen.append(version)
                    if is_last:
                        return

        with psycopg.connect(cluster.dsn(first), autocommit=True) as db, concurrent.futures.ThreadPoolExecutor() as pool:

            def fill(statement):
                db.execute(statement)
                db.execute("WAIT FOR MATERIALIZED VIEW v TIMEOUT '2m'")

            db.execute("CREATE TABLE t (k BIGINT PRIMARY KEY)")
            db.execute("INSERT INTO t SELECT value FROM generate_series(1, 1000)")
            fill(f"CREATE MATERIALIZED VIEW v AS {query.format(1)}")
            db.pgconn.prepare(b"all", b"SELECT * FROM v")
            db.pgconn.describe_prepared(b"all")
            reading = pool.submit(read)
            try:
                until("the reader runs", lambda: seen or reading.done())
                fill("REFILL MATERIALIZED VIEW CONCURRENTLY v WITH (regions = 2)")
                fill(f"CREATE OR REPLACE MATERIALIZED VIEW v AS {query.format('max(k) AS top, 2')}")
            finally:
                stop.set()
            reading.result()
            self.assertEqual([version for version, _ in itertools.groupby(seen)], [1, 2])
            self.assertEqual(db.pgconn.exec_prepared(b"all", []).error_field(psycopg.pq.DiagnosticField.SQLSTATE), b"0A000")

    def test_a_streamed_result_outlives_the_replacement_of_its_view(self):
        cluster = Cluster(self, PROGRAM)
        [dsn] = map(cluster.dsn, cluster.nodes)
        with psycopg.connect(dsn, autocommit=True) as db, psycopg.connect(dsn, autocommit=True) as reader:
            db.execute("CREATE TABLE t (k BIGINT PRIMARY KEY)")
            db.execute("INSERT INTO t SELECT value FROM generate_series(1, 1200)")
            db.execute("CREATE MATERIALIZED VIEW v WITH (regions = 12) AS SELECT k, count(*) AS n FROM t GROUP BY k")
            db.execute("WAIT FOR MATERIALIZED VIEW v TIMEOUT '2m'")
            # A scan opens eight regions at once. Their rows fill the socket's buffers, so it opens the others after the switch.
            rows = reader.cursor().stream("SELECT k, repeat('x', 40000 * n) FROM v")
            first = next(rows)
            db.execute("CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM t")
            db.execute("WAIT FOR MATERIALIZED VIEW v TIMEOUT '2m'")
            self.assertEqual(sorted(k for k, _ in itertools.chain([first], rows)), list(range(1, 1201)))

    @staticmethod
    def read_view(cluster):
        with psycopg.connect(cluster.dsn(min(cluster.processes)), autocommit=True) as db:
            db.execute("SELECT * FROM v")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main()
