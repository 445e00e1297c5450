"""Backups of sources, restored into another cluster."""

import threading

from confluent_kafka import TopicPartition

from .rig import Case, Seedbed
from .sources import COLUMNS, messages, rows


class Backups(Case):
    def lose_messages(self) -> None:
        ends = [TopicPartition(self.topic.name, partition, end) for partition, end in enumerate(self.topic.ends())]
        self.broker.admin("delete_records", ends)

    def test_a_source_restores_with_its_rows_after_the_topic_has_lost_them(self) -> None:
        self.topic.create(2).send([*messages(range(20), 1), (3, None), (4, "no JSON")])
        old = Seedbed(self)
        old.sql(f"""CREATE SOURCE t ({COLUMNS}) WITH ({self.options}, regions = 3, on_error = 'skip');
            CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM t""")
        saved = old.read("t")
        self.assertEqual(saved, rows([key for key in range(20) if key != 3], 1))
        old.run("backup", old.folder / "backup")
        self.lose_messages()

        db = Seedbed(self)
        db.run("restore", old.folder / "backup")
        self.assertEqual(db.read("t"), saved)
        status = "SELECT partition, state, next_offset, skipped, last_error FROM sys.sources ORDER BY 1"
        self.assert_rows(db, status, old.sql(status))
        self.topic.send(messages([20], 2))
        self.assertEqual(db.read("t"), saved + rows([20], 2))
        self.assert_rows(db, "SELECT n FROM v", [(20,)])

        # The rows outlive the topic itself, too.
        self.topic.delete()
        self.topic.create().send(messages([7], 3))
        db.sql("DROP SOURCE t CASCADE")
        db.run("restore", old.folder / "backup")
        self.assertIn("deleted and created again", db.source_error("t", "stopped"))
        self.assertEqual(sorted(db.sql("SELECT * FROM t")), saved)
        db.sql("DROP SOURCE t CASCADE")
        db.run("restore", "--reread-sources", old.folder / "backup")
        self.assertEqual(db.read("t"), rows([7], 3))

    def test_the_rows_and_the_offsets_of_a_busy_source_belong_together(self) -> None:
        self.topic.create(2)
        old = Seedbed(self)
        # A table that appends shows a message that is read twice.
        old.sql(f"CREATE SOURCE t ({COLUMNS}) WITH ({self.options}, regions = 4, merge_mode = 'append')")
        backups = [old.folder / f"backup{number}" for number in range(3)]
        producer, is_done = self.topic.producer({"linger.ms": 0}), threading.Event()

        def produce() -> None:
            while not is_done.is_set():
                self.topic.send(messages(range(8), 1), producer)

        thread = threading.Thread(target=produce)
        thread.start()
        try:
            old.first("SELECT k FROM t")
            for backup in backups:
                old.run("backup", backup)
        finally:
            is_done.set()
            thread.join()

        db = Seedbed(self)
        for backup in backups:
            db.run("restore", backup)
            self.assertEqual(len(db.read("t")), sum(self.topic.ends()))
            db.sql("DROP SOURCE t")
