"""Sinks against a real broker: what they write, and each way in which the broker refuses it."""

import json
import random

import peers
import psycopg
from cluster import until

from .broker import Topic
from .logins import login
from .rig import Case, Seedbed, nightly

# Two values of each type.
TYPES = {
    "BOOLEAN": ("false", "true"),
    "TINYINT": ("-128", "127"),
    "SMALLINT": ("-32768", "32767"),
    "INT": ("-2147483648", "2147483647"),
    "BIGINT": ("-9223372036854775808", "9223372036854775807"),
    "TINYINT UNSIGNED": ("0", "255"),
    "SMALLINT UNSIGNED": ("0", "65535"),
    "INT UNSIGNED": ("0", "4294967295"),
    "BIGINT UNSIGNED": ("0", "18446744073709551615"),
    "REAL": ("'NaN'", "1.1"),
    "DOUBLE": ("'-Infinity'", "'1.7976931348623157e308'"),
    "DECIMAL(38, 10)": ("'-0.0000000001'", "'9999999999999999999999999999.9999999999'"),
    "STRING": ("''", "'é\n\"\\😀'"),
    "BINARY": ("x''", "x'00ff'"),
    "DATE": ("'0001-01-01'", "'9999-12-31'"),
    "TIMESTAMP(0)": ("'0001-01-01 00:00:00'", "'9999-12-31 23:59:59'"),
    "TIMESTAMP(3)": ("'1969-12-31 23:59:59.999'", "'2024-01-31 12:00:00'"),
    "TIMESTAMP(6)": ("'1969-12-31 23:59:59.999999'", "'9999-12-31 23:59:59.999999'"),
    "TIMESTAMP(9)": ("'1969-12-31 23:59:59.999999999'", "'2262-01-01 00:00:00.000000001'"),
}


class Sinks(Case):
    def start(self, brokers=None):
        self.db = Seedbed(self, brokers)
        self.db.sql("CREATE TABLE t (k STRING PRIMARY KEY, v STRING); INSERT INTO t VALUES ('a', '1'), ('b', '2'), ('c', '3')")
        self.db.sql(f"CREATE SINK s FROM t WITH ({self.options}, key = 'k')")

    def write(self):
        self.db.sql("DELETE FROM t WHERE k = 'a'; UPDATE t SET v = NULL WHERE k = 'b'; INSERT INTO t VALUES ('d', '4')")

    def wait_for_error(self, state, pattern):
        """A slow broker may cause other errors first."""
        self.db.first(f"SELECT last_error FROM sys.sinks WHERE state = '{state}' AND last_error ~* '{pattern}'")

    def assert_topic_has_the_table(self):
        self.assert_rows(self.db, "SELECT state, unsent_keys = 0, last_error FROM sys.sinks", [("running", True, None)])
        self.db.sql("WAIT FOR SINK s")
        newest = {json.loads(one.key())["k"]: one.value() for one in self.topic.read()}
        live = {key: json.loads(value) for key, value in newest.items() if value is not None}
        self.assertEqual(live, {k: {"k": k, "v": v} for k, v in self.db.sql("SELECT * FROM t")})

    def test_a_missing_topic(self):
        self.start()
        self.wait_for_error("retrying", "no topic")
        self.write()
        self.topic.create(2)
        self.assert_topic_has_the_table()

    @nightly
    def test_a_refused_login(self):
        self.topic.create(2)
        self.broker.set_password("writer", "old")
        self.start({"main": {"addresses": [self.broker.addresses["SASL"]]} | login("SCRAM-SHA-256", "writer", "new")})
        self.wait_for_error("retrying", "SaslAuthenticationFailed")
        self.write()
        self.broker.set_password("writer", "new")
        self.assert_topic_has_the_table()

    def test_an_oversized_message(self):
        self.topic.create(config={"max.message.bytes": "2000"})
        self.start()
        noise = random.Random(1).randbytes
        # Each of these rows fits, but not all in one batch.
        self.db.sql("INSERT INTO t VALUES " + ", ".join(f"('{key}', '{noise(400).hex()}')" for key in range(20)))
        self.assert_topic_has_the_table()

        self.db.sql(f"INSERT INTO t VALUES ('big', '{noise(5_000).hex()}')")
        self.wait_for_error("retrying", "large")
        self.write()
        self.topic.configure("max.message.bytes", 100_000)
        self.assert_topic_has_the_table()

    @nightly
    def test_a_recreated_topic(self):
        self.topic.create(2)
        self.start()
        self.assert_topic_has_the_table()
        # No batch may race with the new topic, which must stay empty.
        self.db.sql("PAUSE SINK s")
        self.topic.delete()
        self.topic.create(3)
        self.write()
        self.wait_for_error("failed", "created")
        self.assertEqual(self.topic.ends(), [0, 0, 0])
        self.db.sql("REFILL SINK s; RESUME SINK s")
        self.assert_topic_has_the_table()

    @nightly
    def test_a_refill_after_an_added_partition_and_a_compaction(self):
        self.topic.create(2, config={"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
        self.start()
        self.db.sql("INSERT INTO t SELECT 'key ' || value, 'old' FROM generate_series(10, 49)")
        self.db.sql("WAIT FOR SINK s; UPDATE t SET v = 'new'; WAIT FOR SINK s")
        placed = {(one.key(), one.partition()) for one in self.topic.read()}

        def compact():
            # A new message closes the segment of its partition.
            for partition in range(2):
                self.topic.send([('{"k":"filler"}', None)], partition=partition)
            places = [(one.key(), one.partition()) for one in self.topic.read() if b"filler" not in one.key()]
            return len(places) == len(set(places))

        self.topic.grow(3)
        until("the topic is compacted", compact)
        # Only the audit can know of these deletions.
        self.db.sql("PAUSE SINK s; DELETE FROM t WHERE k >= 'key 40'; REFILL SINK s; RESUME SINK s")
        self.db.sql("DELETE FROM t WHERE k >= 'key 30'; WAIT FOR SINK s")
        until("the topic is compacted again", compact)
        self.assert_topic_has_the_table()
        self.assertEqual({(one.key(), one.partition()) for one in self.topic.read() if b"filler" not in one.key()}, placed)
        self.assertEqual(sum(one.value() is not None for one in self.topic.read()), 23)

    def test_a_restored_sink_is_paused_until_an_admin_resumes_it(self):
        self.start()
        self.db.sql("CREATE USER root PASSWORD 'sesame' ROLE admin")
        self.db.run("sql", "CREATE USER ann PASSWORD 'lily' ROLE read_write")
        copy = self.db.folder / "copy"
        self.assertIn("1 sink,", self.db.run("backup", copy).stdout)
        self.db.kill(1)
        self.topic.create(2)

        self.db = Seedbed(self)
        self.db.run("restore", copy)
        with psycopg.connect(self.db.dsn(user="ann", password="lily"), autocommit=True) as ann:
            for statement in ["RESUME SINK s", "DROP SINK s", "DROP MATERIALIZED VIEW s", f"CREATE SINK u FROM t WITH ({self.options})"]:
                self.assertRaises(psycopg.errors.InsufficientPrivilege, ann.execute, statement)
            self.assertEqual(ann.execute("SELECT state FROM sys.sinks").fetchall(), [("paused",)])
        self.assertEqual(self.topic.ends(), [0, 0])
        self.db.run("sql", "RESUME SINK s; WAIT FOR SINK s")
        self.assertEqual(sum(self.topic.ends()), 3)

    @nightly
    def test_keys_land_where_the_java_producer_puts_them(self):
        self.topic.create(7)
        self.start()
        self.db.sql("INSERT INTO t (k) VALUES " + ", ".join(f"('{'x' * length}é')" for length in range(60)))
        self.assert_topic_has_the_table()
        placed = {(one.key(), one.partition()) for one in self.topic.read()}

        twin = Topic(self.broker, f"{self.topic.name}.twin").create(7)
        flags = ["--bootstrap-server", self.broker.address, "--topic", twin.name, "--reader-property", "parse.key=true"]
        line = peers.java("-Dfile.encoding=UTF-8", "org.apache.kafka.tools.ConsoleProducer", *flags)
        peers.run(line, input="".join(f"{key.decode()}\t1\n" for key, _ in placed), encoding="utf-8", timeout=120)
        self.assertEqual(placed, {(one.key(), one.partition()) for one in twin.read()})

    @nightly
    def test_a_source_reads_each_type_back(self):
        self.topic.create(2)
        db = Seedbed(self)
        columns = "a INT, b STRING, " + "".join(f"c{number} {of}, " for number, of in enumerate(TYPES)) + "PRIMARY KEY (a, b)"
        db.sql(f"CREATE TABLE t ({columns}); INSERT INTO t (a, b) VALUES (2, 'nulls'), (3, 'deleted')")
        for number, values in enumerate(zip(*TYPES.values())):
            db.sql(f"INSERT INTO t VALUES ({number}, '', {', '.join(values)})")
        db.sql(f"CREATE SINK s FROM t WITH ({self.options}, key = 'a, b')")
        db.sql("WAIT FOR SINK s")
        db.sql("DELETE FROM t WHERE a = 3")
        db.sql("WAIT FOR SINK s")

        db.sql(f"CREATE SOURCE back ({columns}) WITH ({self.options}); WAIT FOR SOURCE back TIMEOUT '2m'")
        self.assertEqual(db.sql("SELECT a FROM back ORDER BY a"), [(0,), (1,), (2,)])
        # The server compares, because Python has no nanoseconds.
        self.assertEqual(db.sql("SELECT * FROM back EXCEPT SELECT * FROM t"), [])
