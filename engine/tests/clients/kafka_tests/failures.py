"""Sources through the loss of a broker or a node."""

import peers
import psycopg
from cluster import until

from .rig import Case, nightly
from .sources import messages, rows, start_source


class Failures(Case):
    def assert_applied_once(self, db):
        # An upsert that is applied twice leaves the same table, but takes a second sequence.
        self.assertEqual(db.first("SELECT sum(sequence) FROM sys.regions WHERE table_name = 't'"), sum(self.topic.ends()))

    @nightly
    def test_a_killed_node(self):
        self.topic.create(3)
        db = start_source(self)
        db.read("t")
        for turn in range(2):
            self.topic.send(messages(range(3_000), turn))
            db.kill(1)
            db.serve(1)
            self.assertEqual(until("the node is back", lambda: db.read("t"), psycopg.OperationalError), rows(range(3_000), turn))
        self.assert_applied_once(db)

    @nightly
    def test_a_killed_broker(self):
        self.topic.create(3)
        db = start_source(self)
        db.read("t")
        self.topic.send(messages(range(3_000), 1))
        self.broker.kill()
        self.assert_retries(db, "t", self.broker.address)
        self.broker.start()
        self.topic.send(messages(range(1_000), 2))
        self.assertEqual(db.read("t"), rows(range(1_000), 2) + rows(range(1_000, 3_000), 1))
        self.assert_applied_once(db)

    @nightly
    def test_a_follower_replaces_a_killed_leader(self):
        leader = self.enterContext(peers.Kafka(joins=self.broker, node=2))
        self.topic.create(replica_assignment=[[2, 1]]).send(messages(range(5), 1))
        db = start_source(self)
        self.assertEqual(db.read("t"), rows(range(5), 1))
        self.assertEqual(self.topic.partitions()[0].leader, 2)
        leader.kill()
        self.topic.send(messages(range(5, 9), 1))
        self.assertEqual(db.read("t"), rows(range(9), 1))
        self.assert_applied_once(db)

    @nightly
    def test_a_broker_loses_the_end_of_its_log(self):
        self.topic.create().send(messages([0, 1], 1))
        file = self.broker.folder / "data" / f"{self.topic.name}-0" / f"{0:020}.log"
        synced = file.read_bytes()
        self.topic.send(messages([2, 3], 1))
        db = start_source(self)
        self.assertEqual(db.read("t"), rows(range(4), 1))
        db.sql("PAUSE SOURCE t")

        # As after a power loss. The log then grows past the stored offset, so only the epochs reveal the loss.
        self.broker.kill()
        file.write_bytes(synced)
        self.broker.start()
        self.topic.send(messages(range(4, 9), 1))
        db.sql("RESUME SOURCE t")
        self.assertIn("the log was truncated at offset 2", db.source_error("t", "stopped"))
        db.sql("ALTER SOURCE t SET (start = 'earliest'); RESUME SOURCE t")
        self.assertEqual(db.read("t"), rows(range(9), 1))
