"""From pgbench through PostgreSQL, Debezium, two sources, a join and a sink to Kafka's console consumer."""

import contextlib
import json
import subprocess

import peers
import psycopg
from cluster import until

from .rig import Case, Seedbed, Upstream

TABLES = """
CREATE TABLE branches (bid int PRIMARY KEY, rate int NOT NULL);
CREATE TABLE accounts (aid int PRIMARY KEY, bid int NOT NULL, balance bigint NOT NULL);
INSERT INTO branches SELECT n, 0 FROM generate_series(0, 99) n;
INSERT INTO accounts SELECT n, n % 100, 0 FROM generate_series(1, 600) n;
"""

# An account may move to a branch that does not exist, and so leave the join.
TRANSACTION = """\\set aid random(1, 700)
\\set closed random(1, 700)
\\set bid random(0, 109)
\\set amount random(1, 5000)
BEGIN;
DELETE FROM accounts WHERE aid = :closed;
INSERT INTO accounts VALUES (:aid, :bid, :amount) ON CONFLICT (aid) DO UPDATE SET bid = :bid, balance = accounts.balance + :amount;
UPDATE branches SET rate = rate + 1 WHERE bid = :bid;
END;
"""

QUERY = "SELECT aid, a.bid, balance, rate FROM accounts a JOIN branches b ON a.bid = b.bid"


class Pipeline(Case):
    def test_a_node_and_the_broker_are_killed_during_the_fill(self):
        self.topic.create(3)
        pg = Upstream(self, "bank")
        pg.sql(TABLES)
        pg.capture()
        db = Seedbed(self, nodes=3)
        db.sql(f"CREATE SOURCE branches (bid INT PRIMARY KEY, rate INT) WITH ({pg.options('branches')})")
        db.sql(f"CREATE SOURCE accounts (aid INT PRIMARY KEY, bid INT, balance BIGINT) WITH ({pg.options('accounts')})")
        self.assert_sources_follow(pg, db)
        db.sql(f"CREATE MATERIALIZED VIEW statements WITH (regions = 1) AS {QUERY}")
        db.sql("WAIT FOR MATERIALIZED VIEW statements TIMEOUT '2m'")

        with self.pgbench(pg, db, "--rate=3", "--time=3600") as writer:
            # At this rate the fill would take ten minutes.
            db.sql(f"CREATE SINK outbox FROM statements WITH ({self.options}, key = 'aid', fill_chunk_rows = 2, fill_rate_limit = 1)")
            filling = "SELECT job_id FROM sys.fills WHERE state = 'filling' AND rows_done > 0"
            job = db.first(filling)
            db.first("SELECT aid FROM accounts WHERE balance > 0")

            # The node that dies reads a topic and feeds the fill.
            for table in ["accounts", "statements"]:
                self.retry(db, f"ADMIN TRANSFER LEADER OF TABLE {table} REGION 0 TO NODE 1")
            db.kill(1)
            self.broker.kill()
            self.assertEqual(db.first(filling), job)
            self.broker.start()
            db.serve(1)
            self.retry(db, f"ALTER JOB {job} UNSET rate_limit")
            self.retry(db, "WAIT FOR SINK outbox")
            self.assertIsNone(writer.poll(), "pgbench has failed")

        # These writes change keys that the topic already has.
        with self.pgbench(pg, db, "--transactions=50") as writer:
            self.assertEqual(writer.wait(120), 0)
        self.assert_sources_follow(pg, db)
        self.retry(db, "WAIT FOR SINK outbox")

        expected = dict(pg.sql(f"SELECT aid, to_json(q) FROM ({QUERY}) q"))
        newest = {key["aid"]: value for key, value in self.console_consumer()}
        self.assertEqual({aid: value for aid, value in newest.items() if value}, expected)
        self.assertGreater(len(expected), 100)
        self.assertIn(None, newest.values(), "no deletion was sent")

    def assert_sources_follow(self, pg, db):
        for query in ["SELECT * FROM branches", "SELECT * FROM accounts"]:
            self.assert_rows(db, query, pg.sql(query))

    def retry(self, db, statement):
        until(statement, lambda: db.sql(statement) is not None, psycopg.OperationalError)

    @contextlib.contextmanager
    def pgbench(self, pg, db, *flags):
        script = db.folder / "transaction.sql"
        script.write_text(TRANSACTION)
        line = [peers.postgres_program("pgbench"), "--no-vacuum", f"--file={script}", *flags, pg.dsn]
        with subprocess.Popen(line, stdout=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                process.kill()
        until("pgbench has left", lambda: not pg.sql("SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbench'"))

    def console_consumer(self):
        """The key and the value of every message."""
        count = sum(self.topic.ends())
        flags = ["--bootstrap-server", self.broker.address, "--topic", self.topic.name, "--from-beginning"]
        flags += ["--max-messages", str(count), "--formatter-property", "print.key=true"]
        output = peers.run(peers.java("org.apache.kafka.tools.consumer.ConsoleConsumer", *flags), timeout=120)
        messages = [[json.loads(part) for part in line.split("\t")] for line in output.splitlines() if "\t" in line]
        self.assertEqual(len(messages), count)
        return messages
