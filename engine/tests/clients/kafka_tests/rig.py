"""The set-up of a test. Peers start on first use, and all tests share them. Each test has its own Seedbed, topic and schema."""

import contextlib
import functools
import json
import unittest

import peers
import psycopg
from cluster import Cluster, until

from .broker import Broker, Topic

shared = contextlib.ExitStack()


@functools.cache
def peer(kind, *arguments):
    return shared.enter_context(kind(*arguments))


def nightly(test):
    """Leaves a test out of the default part."""
    test.is_nightly = True
    return test


class Case(unittest.TestCase):
    maxDiff = 4000

    def setUp(self):
        # An interrupted test must stop its processes too.
        shared.callback(self.doCleanups)
        self.broker = peer(Broker)
        # An earlier test may have failed while the broker was down.
        self.broker.start()
        self.topic = Topic(self.broker, f"{type(self).__name__}.{self._testMethodName}")
        self.options = f"broker = 'main', topic = '{self.topic.name}'"

    def assert_rows(self, db, query, expected):
        """Waits until the query gives these rows in any order."""
        with contextlib.suppress(AssertionError):
            return until(query, lambda: sorted(map(repr, db.sql(query))) == sorted(map(repr, expected)), psycopg.OperationalError)
        self.fail(f"{query}\nfound {db.sql(query)!r:.2000}\nexpected {expected!r:.2000}\n{db.sql('SELECT * FROM sys.sources')}")

    def assert_retries(self, db, source, cause):
        """Waits for the cause, because a slow broker may time out first."""
        until(f"{source} retries", lambda: self.assertIn(cause, db.source_error(source, "retrying")) is None, AssertionError)


class Seedbed(Cluster):
    """`brokers` has the keys of each section [brokers.NAME]. Statements go to the last node."""

    def __init__(self, test, brokers=None, nodes=1):
        sections = ""
        for name, keys in (brokers or {"main": {"addresses": [test.broker.address]}}).items():
            sections += f"[brokers.{name}]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
        super().__init__(test, self.program, nodes=nodes, sections=sections)

    def sql(self, statement):
        dsn = self.dsn(self.nodes[-1], options="-c statement_timeout=2min")
        with until("the node answers", lambda: psycopg.connect(dsn, autocommit=True), psycopg.OperationalError) as connection:
            return rows_of(connection.execute(statement))

    def read(self, source):
        """The rows of a source, once it has every message."""
        self.sql(f"WAIT FOR SOURCE {source} TIMEOUT '2m'")
        return sorted(self.sql(f"SELECT * FROM {source}"))

    def first(self, query):
        """Waits until the query gives a row, and returns its first cell."""
        return until(query, lambda: self.sql(query), psycopg.OperationalError)[0][0]

    def source_error(self, source, state):
        return self.first(f"SELECT last_error FROM sys.sources WHERE source_name = '{source}' AND state = '{state}'")


class Upstream:
    """A new schema in PostgreSQL."""

    def __init__(self, test, schema):
        self.test, self.schema, self.postgres = test, schema, peer(peers.Postgres)
        self.dsn = f"{self.postgres.dsn} options='-c search_path={schema}'"
        self.connection = test.enterContext(psycopg.connect(self.dsn, autocommit=True))
        self.sql(f"CREATE SCHEMA {schema}")

    def sql(self, statement):
        return rows_of(self.connection.execute(statement))

    def capture(self, settings=None):
        """Returns when Debezium has taken its snapshot, so that later writes arrive as changes."""
        connect = peer(peers.Connect, self.test.broker)
        connect.capture(self.postgres, self.schema, settings)
        self.test.addCleanup(connect.request, "DELETE", f"/connectors/{self.schema}")
        streams = f"""SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
            WHERE slot_name = '{self.schema}' AND state = 'streaming'"""
        try:
            until("Debezium streams", lambda: self.sql(streams))
        except AssertionError as error:
            self.test.fail(f"{error}\n{connect.log()[-4000:]}")

    def options(self, table):
        """The options of a source that follows `table`."""
        return f"broker = 'main', topic = 'pg_{self.schema}.{self.schema}.{table}', format = 'debezium'"


def rows_of(cursor):
    return cursor.fetchall() if cursor.description else []
