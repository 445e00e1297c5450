"""Sources against what a working broker does to its topics."""

import datetime

import psycopg
from cluster import free_ports, until
from confluent_kafka import TopicPartition

from .rig import Case, Seedbed, nightly

# In the order of their numbers in a batch's attributes.
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
COLUMNS = "k INT FROM KEY PRIMARY KEY, n INT"


def messages(keys, n):
    return [(key, {"n": n}) for key in keys]


def rows(keys, n):
    return [(key, n) for key in keys]


def start_source(test):
    db = Seedbed(test)
    db.sql(f"CREATE SOURCE t ({COLUMNS}) WITH ({test.options}, regions = 2)")
    return db


class Sources(Case):
    def test_each_compression(self):
        # librdkafka and Java frame their blocks differently. A topic with a codec makes the broker compress.
        self.topic.create()
        sent = []

        def is_stored_as(codec, producer):
            sent.extend(range(len(sent), len(sent) + 20))
            self.topic.send([(key, {"padding": "ab" * 2_000, "n": key}) for key in sent[-20:]], producer)
            return self.last_codec() == codec

        for codec in CODECS:
            self.assertTrue(is_stored_as(codec, self.topic.producer({"compression.type": codec})), codec)
        for codec in CODECS[1:]:
            self.topic.configure("compression.type", codec)
            until(f"the broker writes {codec}", lambda: is_stored_as(codec, None))
        self.assertEqual(start_source(self).read("t"), list(zip(sent, sent)))

    def last_codec(self):
        """Reads the attributes of the last batch in the broker's file."""
        log = (self.broker.folder / "data" / f"{self.topic.name}-0" / f"{0:020}.log").read_bytes()
        while rest := log[12 + int.from_bytes(log[8:12], "big") :]:
            log = rest
        return CODECS[log[22] & 7]

    def test_aborted_and_open_transactions(self):
        self.topic.create()
        db = start_source(self)
        first, second = [self.topic.producer({"transactional.id": name, "transaction.timeout.ms": 600_000}) for name in "ab"]
        for producer in [first, second]:
            producer.init_transactions(120)
            producer.begin_transaction()
        self.topic.send(messages([0], 0))
        self.topic.send(messages([0, 1], -1), first)
        self.topic.send(messages([2], 2), second)
        self.topic.send(messages([2, 3], -1), first)
        second.commit_transaction(120)
        self.assertEqual(db.read("t"), [(0, 0)])

        first.abort_transaction(120)
        first.begin_transaction()
        self.topic.send(messages([4], 4), first)
        first.commit_transaction(120)
        # Seven messages and three markers. The broker writes a marker after it has answered the commit.
        self.assert_rows(db, "SELECT next_offset::BIGINT FROM sys.sources", [(10,)])
        self.assertEqual(db.read("t"), [(0, 0), (2, 2), (4, 4)])

    @nightly
    def test_a_compacted_topic(self):
        self.topic.create(config={"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
        producer = self.topic.producer({"enable.idempotence": True})
        self.topic.send(messages(range(10), 1), producer)
        db = start_source(self)
        self.assertEqual(db.read("t"), rows(range(10), 1))
        db.sql("PAUSE SOURCE t")

        # The cleaner removes the message at the stored offset, both ends of a batch, and all of a producer's last batch.
        self.topic.send(messages(range(10), 2), producer)
        self.topic.send(messages([0], 3), producer)
        self.topic.send(messages([0, 1], 4) + [(9, None)])

        def is_compacted():
            self.topic.send([(99, None)])
            return [one.offset() for one in self.topic.read() if one.key() != b"99"] == [*range(12, 19), 21, 22, 23]

        until("the topic is compacted", is_compacted)
        db.sql(f"RESUME SOURCE t; CREATE SOURCE late ({COLUMNS}) WITH ({self.options})")
        for source in ["t", "late"]:
            self.assertEqual(db.read(source), rows([0, 1], 4) + rows(range(2, 9), 2))

    @nightly
    def test_deleted_records(self):
        delete_before = lambda offset: self.broker.admin("delete_records", [TopicPartition(self.topic.name, 0, offset)])
        self.topic.create().send(messages(range(4), 1))
        delete_before(2)
        db = start_source(self)
        self.assertEqual(db.read("t"), rows([2, 3], 1))

        db.sql("PAUSE SOURCE t")
        self.topic.send(messages(range(4, 8), 1))
        delete_before(6)
        db.sql("RESUME SOURCE t")
        self.assertIn("offset 4: the broker has deleted the messages before offset 6", db.source_error("t", "stopped"))
        db.sql("ALTER SOURCE t SET (start = 'earliest'); RESUME SOURCE t")
        self.assertEqual(db.read("t"), rows([2, 3, 6, 7], 1))

    @nightly
    def test_added_partitions(self):
        self.topic.create().send(messages([9], 1))
        db = Seedbed(self)
        db.sql(f"CREATE SOURCE t (k INT FROM KEY PRIMARY KEY, p INT FROM PARTITION) WITH ({self.options}, start = 'latest')")
        self.topic.grow(3)
        for partition in range(3):
            self.topic.send(messages([partition], 1), partition=partition)
        self.assertEqual(db.read("t"), [(0, 0), (1, 1), (2, 2)])

    @nightly
    def test_a_missing_and_a_recreated_topic(self):
        db = start_source(self)
        self.assert_retries(db, "t", "there is no topic")
        self.topic.create().send(messages([1], 1))
        self.assertEqual(db.read("t"), [(1, 1)])

        self.topic.delete()
        self.topic.create().send(messages(range(5), 2))
        self.assertIn("deleted and created again", db.source_error("t", "stopped"))
        self.assertEqual(db.sql("SELECT * FROM t"), [(1, 1)])

    def test_parts_of_a_message_and_a_bad_message(self):
        self.topic.create(config={"retention.ms": "-1"})
        db = Seedbed(self)
        create = f"""CREATE SOURCE t (k STRING FROM KEY PRIMARY KEY, app STRING FROM HEADER 'app', at TIMESTAMP(3) FROM TIMESTAMP,
            n INT FROM '$.a[1]') WITH ({self.options})"""
        self.assertRaisesRegex(psycopg.Error, r"no table \[brokers.mian]", db.sql, create.replace("'main'", "'mian'"))
        db.sql(create)
        self.topic.send([("a", {"a": [1, 2]}), ("b", "{")], headers={"app": "ios"}, timestamp=86_400_500)
        self.assertRaisesRegex(psycopg.Error, "partition 0, offset 1: the value is not JSON", db.read, "t")
        self.assertEqual(db.sql("SELECT * FROM t"), [("a", "ios", datetime.datetime(1970, 1, 2, 0, 0, 0, 500_000), 2)])

    @nightly
    def test_large_batches_with_the_time_of_the_broker(self):
        self.topic.create(2, config={"message.timestamp.type": "LogAppendTime", "max.message.bytes": "9000000"})
        producer = self.topic.producer({"message.max.bytes": 9_000_000})
        self.topic.send([(key, {"padding": "x" * 300_000 * key}) for key in range(8)], producer, timestamp=1)
        db = Seedbed(self)
        db.sql(f"CREATE SOURCE t (k INT FROM KEY PRIMARY KEY, ms BIGINT FROM TIMESTAMP) WITH ({self.options})")
        stored = {int(one.key()): one.timestamp()[1] for one in self.topic.read()}
        self.assertNotIn(1, stored.values())
        self.assertEqual(db.read("t"), [(key, stored[key]) for key in range(8)])

    @nightly
    def test_a_restore_needs_no_broker(self):
        self.topic.create()
        old = Seedbed(self)
        old.sql(f"""CREATE SOURCE a (n INT PRIMARY KEY) WITH ({self.options}, start = 'latest', format = 'debezium');
            CREATE MATERIALIZED VIEW v AS SELECT n FROM a; CREATE TABLE z (n INT PRIMARY KEY); INSERT INTO z VALUES (1)""")
        backup = old.folder / "backup"
        old.run("backup", backup)

        db = Seedbed(self, {"main": {"addresses": [f"127.0.0.1:{free_ports(1)[0]}"]}})
        db.run("restore", "--no-sources", backup)
        self.assertEqual(db.sql("SHOW TABLES"), [("z",)])
        db.sql("DROP TABLE z")
        db.run("restore", "--timeout", "5s", backup)
        self.assertEqual(db.sql("SHOW TABLES"), [("a",), ("v",), ("z",)])
        self.assertEqual(db.sql("SELECT * FROM z"), [(1,)])
        self.assertIn("format = 'debezium'", db.run("sql", "SHOW CREATE TABLE a").stdout)
