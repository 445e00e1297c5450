"""Tests Kafka sources of the real server against librdkafka's producer and mock cluster, on loopback. That is not Apache Kafka.

    kafka_source.py SEEDBED         the tests
    kafka_source.py SEEDBED Rate    rows per CPU second from a topic, beside INSERT of the same rows. The variable ROWS sets how many.
"""

import collections
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import unittest

import pyarrow.parquet
from confluent_kafka import Producer

from cluster import Cluster, free_ports, until
from kafka_gateway import Gateway, make_certificates

DATA = pathlib.Path(__file__).resolve().parents[3] / "scenarios" / "data"
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
KEY = ["origin", "carrier", "flight", "sched_dep"]
FIELDS = ["dep_delay", "arr_delay", "air_time", "dest", "tailnum", "distance"]
COLUMNS = """origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3), dep_delay INT, arr_delay INT, air_time INT,
    dest STRING, tailnum STRING, distance INT, PRIMARY KEY (origin, carrier, flight, sched_dep)"""


class Mock:
    """A mock cluster. It lives as long as the client that created it."""

    def __init__(self, brokers):
        self.owner = Producer({"test.mock.num.brokers": brokers, "log_level": 2})
        self.addresses = [f"{broker.host}:{broker.port}" for broker in self.owner.list_topics(timeout=30).brokers.values()]

    def producer(self, **settings):
        return Producer({"bootstrap.servers": ",".join(self.addresses), "enable.idempotence": True, "log_level": 2, **settings})


class Node(Cluster):
    """A cluster of one server. `brokers` is the keys of each section [brokers.NAME]."""

    def __init__(self, test, addresses, brokers={"main": ""}):
        sections = "".join(f"[brokers.{name}]\naddresses = {json.dumps(addresses)}\n{keys}" for name, keys in brokers.items())
        super().__init__(test, PROGRAM, sections=sections)

    def sql(self, statement):
        """The rows of the answer, as tuples of text. NULL is empty."""
        try:
            lines = [line for line in self.run("sql", statement).stdout.splitlines() if line.startswith("|")][1:]
        except subprocess.CalledProcessError as failed:
            raise Refused(f"{statement[:200]}: {failed.stderr}") from None
        return [tuple(cell.strip().replace("NULL", "") for cell in line[1:-1].split("|")) for line in lines]

    def cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.processes[1].pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Refused(Exception):
    """A statement failed."""


def flights(file, count):
    rows = pyarrow.parquet.read_table(DATA / file, columns=KEY + FIELDS).slice(0, count).to_pylist()
    for row in rows:
        row["sched_dep"] = row["sched_dep"].replace(tzinfo=None).isoformat()
    return rows


def key_of(row):
    return json.dumps({name: row[name] for name in KEY})


def send(producer, topic, messages):
    """Produces (key, row) pairs, and waits until the brokers have all of them. A row of None is a tombstone."""
    errors = []
    for key, row in messages:
        producer.produce(topic, key=key, value=row and json.dumps(row), on_delivery=lambda error, _: error and errors.append(error))
    assert producer.flush(120) == 0 and not errors, errors


def as_text(cells):
    return tuple("" if cell is None else str(cell) for cell in cells)


class Sources(unittest.TestCase):
    def test_a_node_is_killed_in_the_middle_of_a_fill(self):
        mock = Mock(3)
        producers = [mock.producer(**{"compression.type": codec, "linger.ms": 50}) for codec in CODECS]
        rows, expected, sent = flights("flights-2013-01.parquet", 10_000), {}, []

        def deliver(first, last, pause):
            """Each codec takes turns. Every batch also replaces and deletes earlier rows."""
            for turn, at in enumerate(range(first, last, 100)):
                messages = [(key_of(row), row) for row in rows[at : at + 100]]
                messages += [(key_of(row), {**row, "dep_delay": at}) for row in rows[at // 2 : at // 2 + 5]]
                messages += [(key_of(row), None) for row in rows[at // 3 : at // 3 + 5]]
                send(producers[turn % len(CODECS)], "Flights", messages)
                expected.update(messages)
                sent.append(len(messages))
                time.sleep(pause)

        node = Node(self, mock.addresses)
        deliver(0, 5_000, 0)
        node.sql(f"CREATE SOURCE flights ({COLUMNS}) WITH (broker = 'main', topic = 'Flights', regions = 2)")
        node.sql("WAIT FOR SOURCE flights TIMEOUT '2m'")
        # At this rate the fill would take four minutes, so the kill is certain to interrupt it.
        node.sql("""CREATE MATERIALIZED VIEW delays WITH (fill_rate_limit = 10) AS
            SELECT carrier, count(*) AS flights, sum(dep_delay) AS delay FROM flights GROUP BY carrier""")
        delivering = threading.Thread(target=deliver, args=(5_000, 10_000, 0.1))
        delivering.start()
        (job,) = until("the fill has begun", lambda: node.sql("SELECT job_id FROM sys.fills WHERE rows_done > 0"))[0]
        until("new rows arrive", lambda: int(node.sql("SELECT count(*) FROM flights")[0][0]) > 5_500)
        self.assertEqual(node.sql("SELECT state FROM sys.fills"), [("filling",)])
        node.kill(1)
        node.serve(1)
        delivering.join()
        self.assertEqual(len(sent), 100, "the producer failed")
        until("the node is back", lambda: node.sql(f"ALTER JOB {job} UNSET rate_limit") == [], Refused)
        node.sql("WAIT FOR SOURCE flights TIMEOUT '2m'")
        node.sql("WAIT FOR MATERIALIZED VIEW delays TIMEOUT '2m'")

        live = [row for row in expected.values() if row]
        self.assertCountEqual(node.sql("SELECT * FROM flights"), [as_text(row[name] for name in KEY + FIELDS) for row in live])
        groups = collections.defaultdict(list)
        for row in live:
            groups[row["carrier"]].append(row["dep_delay"])
        total = lambda delays: sum(filter(None, delays)) if any(delay is not None for delay in delays) else None
        view = sorted(as_text((carrier, len(delays), total(delays))) for carrier, delays in groups.items())
        until("the view is exact", lambda: sorted(node.sql("SELECT * FROM delays")) == view)
        # An upsert that is applied twice leaves the same table, but takes a second sequence.
        self.assertEqual(node.sql("SELECT sum(sequence) FROM sys.regions WHERE table_name = 'flights'"), [as_text([sum(sent)])])
        self.assertEqual(node.sql("SELECT sum(next_offset), sum(lag), sum(skipped) FROM sys.sources"), [as_text([sum(sent), 0, 0])])

    def test_parts_of_a_message_and_a_bad_message(self):
        mock = Mock(1)
        producer = mock.producer()
        producer.produce("events", partition=1, key="old", value="{}")
        producer.flush(60)
        node = Node(self, mock.addresses)
        create = """CREATE SOURCE events (k STRING FROM KEY PRIMARY KEY, app STRING FROM HEADER 'app', at TIMESTAMP(3) FROM TIMESTAMP,
            n INT FROM '$.a[1]') WITH (broker = '{}', topic = 'events', start = 'latest')"""
        self.assertRaisesRegex(Refused, r"no table \[brokers.mian]", node.sql, create.format("mian"))
        node.sql(create.format("main"))
        producer.produce("events", partition=1, key="a", value='{"a": [1, 2]}', headers={"app": "ios"}, timestamp=86_400_500)
        producer.produce("events", partition=1, key="b", value="{")
        producer.flush(60)
        self.assertRaisesRegex(Refused, "partition 1, offset 2: the value is not JSON", node.sql, "WAIT FOR SOURCE events TIMEOUT '2m'")
        self.assertEqual(node.sql("SELECT * FROM events"), [("a", "ios", "1970-01-02T00:00:00.500", "2")])

    def test_a_restore_needs_no_broker(self):
        mock = Mock(1)
        send(mock.producer(), "t", [("1", {"n": 7})])
        old = Node(self, mock.addresses)
        old.sql("""CREATE SOURCE a (n INT PRIMARY KEY) WITH (broker = 'main', topic = 't', start = 'latest', format = 'debezium');
            CREATE MATERIALIZED VIEW v AS SELECT n FROM a; CREATE TABLE z (n INT PRIMARY KEY); INSERT INTO z VALUES (1)""")
        backup = old.folder / "backup"
        old.run("backup", backup)

        node = Node(self, [f"127.0.0.1:{free_ports(1)[0]}"])
        names = lambda: [row[0] for row in node.sql("SHOW TABLES")]
        node.run("restore", "--no-sources", backup)
        self.assertEqual(names(), ["z"])
        node.sql("DROP TABLE z")
        node.run("restore", "--timeout", "5s", backup)
        self.assertEqual(names(), ["a", "v", "z"])
        self.assertEqual(node.sql("SELECT * FROM z"), [("1",)])
        self.assertIn("format = 'debezium'", node.run("sql", "SHOW CREATE TABLE a").stdout)

    def test_tls_and_sasl(self):
        mock = Mock(1)
        send(mock.producer(), "secret", [("1", {"n": 7})])
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        make_certificates(folder)
        # Paths are relative to the node's folder, which is beside this one.
        file = lambda key, name: f'{key} = "../{folder.name}/{name}"\n'
        with Gateway(mock.addresses[0], folder, "a=b,c", "pencil") as gateway:
            login = lambda sasl, password: file("ca", "ca.pem") + f'sasl = "{sasl}"\nusername = "a=b,c"\npassword = "{password}"\n'
            # The keys of each broker, and a part of its error.
            brokers = {
                "plain": (login("PLAIN", "pencil"), None),
                "scram256": (login("SCRAM-SHA-256", "pencil"), None),
                "scram512": (login("SCRAM-SHA-512", "pencil") + file("cert", "broker.pem") + file("key", "broker.key"), None),
                "wrong_password": (login("SCRAM-SHA-256", "pen"), "SaslAuthenticationFailed"),
                "wrong_authority": (file("ca", "other.pem"), "TLS handshake failed"),
                "no_login": (file("ca", "ca.pem"), "may need `tls` or `sasl`"),
                "no_tls": ("", "tls"),
            }
            node = Node(self, [gateway.address], {name: keys for name, (keys, _) in brokers.items()})
            for name, (_, cause) in brokers.items():
                node.sql(f"CREATE SOURCE {name} (k INT FROM KEY PRIMARY KEY, n INT) WITH (broker = '{name}', topic = 'secret')")
                if cause:
                    query = f"SELECT last_error FROM sys.sources WHERE source_name = '{name}' AND state = 'retrying'"
                    (error,) = until(f"{name} reports an error", lambda: node.sql(query))[0]
                    self.assertIn(cause, error, name)
                else:
                    node.sql(f"WAIT FOR SOURCE {name} TIMEOUT '2m'")
                    self.assertEqual(node.sql(f"SELECT * FROM {name}"), [("1", "7")])
                node.sql(f"DROP SOURCE {name}")


class Rate(unittest.TestCase):
    def test_a_topic_beside_insert(self):
        """Each side takes the same rows into a new table, five times in turn. The mock keeps about 5 MB of each partition."""
        rows = flights("flights-2013.parquet", int(os.environ.get("ROWS", 100_000)))
        mock = Mock(1)
        producer = mock.producer(**{"compression.type": "lz4", "queue.buffering.max.messages": 0})
        send(producer, "flights", [(key_of(row), row) for row in rows])
        literal = lambda cell: "NULL" if cell is None else repr(cell)
        tuples = ["(" + ",".join(literal(row[name]) for name in KEY + FIELDS) + ")" for row in rows]
        inserts = [f"INSERT INTO t VALUES {','.join(tuples[at : at + 1_000])}" for at in range(0, len(tuples), 1_000)]
        sides = {
            "topic": [f"CREATE SOURCE t ({COLUMNS}) WITH (broker = 'main', topic = 'flights')", "WAIT FOR SOURCE t TIMEOUT '10m'"],
            "INSERT": [f"CREATE TABLE t ({COLUMNS})", *inserts],
        }
        rates = collections.defaultdict(list)
        node = Node(self, mock.addresses)
        for side, statements in list(sides.items()) * 5:
            before = node.cpu_seconds()
            for statement in statements:
                node.sql(statement)
            rates[side].append(len(rows) / (node.cpu_seconds() - before))
            self.assertEqual(node.sql("SELECT count(*) FROM t"), [as_text([len({key_of(row) for row in rows})])])
            node.sql("DROP TABLE t")
        for side, measured in rates.items():
            print(f"{side}: {statistics.median(measured):,.0f} rows per CPU second ({min(measured):,.0f} to {max(measured):,.0f})")
        print(f"ratio: {statistics.median(topic / insert for topic, insert in zip(*rates.values())):.2f}")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main(defaultTest="Sources")
