"""Tests Kafka sources of the real server against librdkafka's producer and mock cluster, on loopback. That is not Apache Kafka.

    kafka_source.py SEEDBED           the tests
    kafka_source.py SEEDBED --rate    rows a second from a topic, beside INSERT of the same rows
"""

import argparse
import collections
import json
import os
import pathlib
import socket
import statistics
import subprocess
import tempfile
import threading
import time

import pyarrow.parquet
from confluent_kafka import Producer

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
        self.owner = Producer({"test.mock.num.brokers": brokers, "log_level": 3})
        self.addresses = [f"{broker.host}:{broker.port}" for broker in self.owner.list_topics(timeout=30).brokers.values()]

    def producer(self, **settings):
        return Producer({"bootstrap.servers": ",".join(self.addresses), "enable.idempotence": True, "log_level": 3, **settings})


class Node:
    """A cluster of one server."""

    def __init__(self, program, folder, brokers):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.program, self.config = program, pathlib.Path(folder) / "node.toml"
        self.config.write_text(f'cluster = "kafka"\nnode = 1\ndata = "data"\n[nodes]\n1 = "127.0.0.1:{port}"\n{brokers}')

    def __enter__(self):
        assert self.run("init").returncode == 0
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        self.process = subprocess.Popen([self.program, "serve", "--config", self.config], stdout=subprocess.DEVNULL)

    def form(self):
        until("the cluster is formed", lambda: self.run("bootstrap").returncode == 0)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def run(self, command, *words):
        return subprocess.run([self.program, command, "--config", self.config, *words], capture_output=True, text=True)

    def sql(self, statement):
        """The rows of the answer, as tuples of text. NULL is empty."""
        done = self.run("sql", statement)
        assert done.returncode == 0, f"{statement[:200]}: {done.stderr}"
        lines = [line for line in done.stdout.splitlines() if line.startswith("|")][1:]
        return [tuple(cell.strip().replace("NULL", "") for cell in line[1:-1].split("|")) for line in lines]

    def error(self, statement):
        done = self.run("sql", statement)
        assert done.returncode != 0, f"{statement} succeeded"
        return done.stderr

    def cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def until(what, attempt):
    deadline = time.monotonic() + 120
    while not (found := attempt()):
        assert time.monotonic() < deadline, f"not within two minutes: {what}"
        time.sleep(0.2)
    return found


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


def test_a_node_is_killed_in_the_middle_of_a_fill(program, folder):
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

    with Node(program, folder, f"[brokers.main]\naddresses = {json.dumps(mock.addresses)}\n") as node:
        node.form()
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
        assert node.sql("SELECT state FROM sys.fills") == [("filling",)]
        node.kill()
        node.start()
        delivering.join()
        assert len(sent) == 100, "the producer failed"
        until("the node is back", lambda: node.run("sql", f"ALTER JOB {job} UNSET rate_limit").returncode == 0)
        node.sql("WAIT FOR SOURCE flights TIMEOUT '2m'")
        node.sql("WAIT FOR MATERIALIZED VIEW delays TIMEOUT '2m'")

        live = [row for row in expected.values() if row]
        assert sorted(node.sql("SELECT * FROM flights")) == sorted(as_text(row[name] for name in KEY + FIELDS) for row in live)
        groups = collections.defaultdict(list)
        for row in live:
            groups[row["carrier"]].append(row["dep_delay"])
        total = lambda delays: sum(filter(None, delays)) if any(delay is not None for delay in delays) else None
        view = sorted(as_text((carrier, len(delays), total(delays))) for carrier, delays in groups.items())
        until("the view is exact", lambda: sorted(node.sql("SELECT * FROM delays")) == view)
        # An upsert that is applied twice leaves the same table, but takes a second sequence.
        assert node.sql("SELECT sum(sequence) FROM sys.regions WHERE table_name = 'flights'") == [as_text([sum(sent)])]
        assert node.sql("SELECT sum(next_offset), sum(lag), sum(skipped) FROM sys.sources") == [as_text([sum(sent), 0, 0])]


def test_parts_of_a_message_and_a_bad_message(program, folder):
    mock = Mock(1)
    producer = mock.producer()
    producer.produce("events", partition=1, key="old", value="{}")
    producer.flush(60)
    with Node(program, folder, f"[brokers.main]\naddresses = {json.dumps(mock.addresses)}\n") as node:
        node.form()
        create = """CREATE SOURCE events (k STRING FROM KEY PRIMARY KEY, app STRING FROM HEADER 'app', at TIMESTAMP(3) FROM TIMESTAMP,
            n INT FROM '$.a[1]') WITH (broker = '{}', topic = 'events', start = 'latest')"""
        assert "no table [brokers.mian]" in node.error(create.format("mian"))
        node.sql(create.format("main"))
        producer.produce("events", partition=1, key="a", value='{"a": [1, 2]}', headers={"app": "ios"}, timestamp=86_400_500)
        producer.produce("events", partition=1, key="b", value="{")
        producer.flush(60)
        assert "partition 1, offset 2: the value is not JSON" in node.error("WAIT FOR SOURCE events TIMEOUT '2m'")
        assert node.sql("SELECT * FROM events") == [("a", "ios", "1970-01-02T00:00:00.500", "2")]


def test_tls_and_sasl(program, folder):
    mock = Mock(1)
    send(mock.producer(), "secret", [("1", {"n": 7})])
    make_certificates(folder)
    with Gateway(mock.addresses[0], folder, "a=b,c", "pencil") as gateway:
        login = lambda sasl, password: f'ca = "ca.pem"\nsasl = "{sasl}"\nusername = "a=b,c"\npassword = "{password}"\n'
        # The keys of each broker, and a part of its error.
        brokers = {
            "plain": (login("PLAIN", "pencil"), None),
            "scram256": (login("SCRAM-SHA-256", "pencil"), None),
            "scram512": (login("SCRAM-SHA-512", "pencil") + 'cert = "broker.pem"\nkey = "broker.key"\n', None),
            "wrong_password": (login("SCRAM-SHA-256", "pen"), "SaslAuthenticationFailed"),
            "wrong_authority": ('ca = "other.pem"\n', "TLS handshake failed"),
            "no_login": ('ca = "ca.pem"\n', "may need `tls` or `sasl`"),
            "no_tls": ("", "tls"),
        }
        tables = "".join(f'[brokers.{name}]\naddresses = ["{gateway.address}"]\n{keys}' for name, (keys, _) in brokers.items())
        with Node(program, folder, tables) as node:
            node.form()
            for name, (_, cause) in brokers.items():
                node.sql(f"CREATE SOURCE {name} (k INT FROM KEY PRIMARY KEY, n INT) WITH (broker = '{name}', topic = 'secret')")
                if cause:
                    query = f"SELECT last_error FROM sys.sources WHERE source_name = '{name}' AND state = 'retrying'"
                    (error,) = until(f"{name} reports an error", lambda: node.sql(query))[0]
                    assert cause in error, f"{name}: {error}"
                else:
                    node.sql(f"WAIT FOR SOURCE {name} TIMEOUT '2m'")
                    assert node.sql(f"SELECT * FROM {name}") == [("1", "7")]
                node.sql(f"DROP SOURCE {name}")


def measure_rate(program, folder):
    """Each side takes the same rows into a new table, five times in turn. The mock keeps about 5 MB of each partition."""
    rows = flights("flights-2013.parquet", 100_000)
    mock = Mock(1)
    send(mock.producer(**{"compression.type": "lz4", "queue.buffering.max.messages": 0}), "flights", [(key_of(row), row) for row in rows])
    literal = lambda cell: "NULL" if cell is None else repr(cell)
    tuples = ["(" + ",".join(literal(row[name]) for name in KEY + FIELDS) + ")" for row in rows]
    inserts = [f"INSERT INTO t VALUES {','.join(tuples[at : at + 1_000])}" for at in range(0, len(tuples), 1_000)]
    sides = {
        "topic": [f"CREATE SOURCE t ({COLUMNS}) WITH (broker = 'main', topic = 'flights')", "WAIT FOR SOURCE t TIMEOUT '10m'"],
        "INSERT": [f"CREATE TABLE t ({COLUMNS})", *inserts],
    }
    rates = collections.defaultdict(list)
    with Node(program, folder, f"[brokers.main]\naddresses = {json.dumps(mock.addresses)}\n") as node:
        node.form()
        for side, statements in list(sides.items()) * 5:
            before = node.cpu_seconds()
            for statement in statements:
                node.sql(statement)
            rates[side].append(len(rows) / (node.cpu_seconds() - before))
            assert node.sql("SELECT count(*) FROM t") == [as_text([len({key_of(row) for row in rows})])]
            node.sql("DROP TABLE t")
    for side, measured in rates.items():
        print(f"{side}: {statistics.median(measured):,.0f} rows per CPU second of the server ({min(measured):,.0f} to {max(measured):,.0f})")
    print(f"ratio: {statistics.median(topic / insert for topic, insert in zip(*rates.values())):.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seedbed", type=os.path.abspath)
    parser.add_argument("--rate", action="store_true")
    arguments = parser.parse_args()
    tests = [test for name, test in list(globals().items()) if name.startswith("test_")]
    for test in [measure_rate] if arguments.rate else tests:
        with tempfile.TemporaryDirectory() as folder:
            test(arguments.seedbed, pathlib.Path(folder))
        print(f"{test.__name__}: ok")
