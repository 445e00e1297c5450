"""Clean stops and replaced disks of real nodes, as their clients and probes see them.

Usage: python restarts.py PATH_OF_SEEDBED [Stalls]

`Stalls` is a benchmark, and CI does not run it.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import pathlib
import shutil
import signal
import statistics
import sys
import threading
import time
import unittest
import urllib.error
import urllib.request

import psycopg
from cluster import Cluster, free_ports, until

WRITERS = 4


def connect(cluster, *nodes):
    """Connects to the first of `nodes` that takes clients."""
    hosts, ports = ",".join("127.0.0.1" for _ in nodes), ",".join(str(cluster.ports[node]) for node in nodes)
    return psycopg.connect(cluster.dsn(host=hosts, port=ports, options="-c statement_timeout=2min"), autocommit=True)


def await_node(cluster, node):
    return until("the node answers", lambda: connect(cluster, node), psycopg.OperationalError)


def status(port, path):
    try:
        return urllib.request.urlopen(f"http://127.0.0.1:{port}{path}").status
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code


class Drain(unittest.TestCase):
    def start(self, timeout_ms):
        (self.http,) = free_ports(1)
        sections = f'[http]\nlisten = "127.0.0.1:{self.http}"\n[options]\ndrain_timeout_ms = {timeout_ms}'
        self.cluster = Cluster(self, PROGRAM, sections=sections)
        with await_node(self.cluster, 1) as db:
            db.execute("CREATE TABLE t (k INT PRIMARY KEY)")
        self.assertEqual(status(self.http, "/health"), 200)

    def open_block(self):
        db = self.enterContext(connect(self.cluster, 1))
        db.execute("SET allow_writes_in_begin = on; BEGIN; INSERT INTO t VALUES (1)")
        return db

    def terminate(self):
        self.cluster.processes[1].terminate()
        until("the node is not ready", lambda: status(self.http, "/health") == 503)
        return self.cluster.processes[1]

    def test_clients_are_dismissed_between_their_statements_and_blocks(self):
        self.start(600_000)
        idle, busy = self.enterContext(connect(self.cluster, 1)), self.open_block()
        server = self.terminate()
        self.assertEqual(status(self.http, "/health/live"), 200)
        self.assertRaisesRegex(psycopg.OperationalError, "shutting down", connect, self.cluster, 1)

        busy.execute("INSERT INTO t VALUES (2); COMMIT")
        self.assertEqual(server.wait(120), 0)
        for db in (idle, busy):
            self.assertRaises(psycopg.errors.AdminShutdown, db.execute, "INSERT INTO t VALUES (3)")

        self.cluster.serve(1)
        with await_node(self.cluster, 1) as db:
            self.assertEqual(db.execute("SELECT sum(k) FROM t").fetchone(), (3,))
            self.assertEqual(db.execute("SELECT memtable_rows FROM sys.regions WHERE table_name = 't'").fetchone(), (0,))

    def test_a_block_that_has_written_and_outlasts_the_drain_is_not_called_undone(self):
        self.start(3_000)
        busy = self.open_block()
        self.cluster.processes[1].terminate()
        self.assertEqual(self.cluster.processes[1].wait(120), 0)
        self.assertRaises(psycopg.errors.StatementCompletionUnknown, busy.execute, "COMMIT")

    def test_a_login_is_refused_before_the_password(self):
        self.start(600_000)
        self.cluster.run("sql", "CREATE USER root PASSWORD 'sesame' ROLE admin")
        busy = self.enterContext(psycopg.connect(self.cluster.dsn(user="root", password="sesame"), autocommit=True))
        busy.execute("BEGIN")
        self.terminate()
        self.assertEqual(psycopg.pq.PGconn.ping(self.cluster.dsn().encode()), psycopg.pq.Ping.REJECT)
        busy.close()

    def test_a_second_signal_ends_the_drain(self):
        self.start(600_000)
        busy = self.open_block()
        server = self.terminate()
        server.terminate()
        self.assertEqual(server.wait(120), 128 + signal.SIGTERM)
        busy.close()


class Writer:
    """Inserts one row at a time. It sends a row again only if the node has said that it did not run the statement."""

    def __init__(self, cluster, number):
        self.cluster, self.number = cluster, number
        self.acknowledged, self.unknown, self.times = [], [], []

    def run(self, is_over):
        db, turn = None, self.number
        for row in itertools.count(self.number, WRITERS):
            while not is_over.is_set():
                try:
                    turn += 1
                    db = db or connect(self.cluster, *[(turn + step) % 3 + 1 for step in range(3)])
                except psycopg.OperationalError:
                    continue
                try:
                    db.execute(f"INSERT INTO events VALUES ({row})")
                    self.acknowledged.append(row)
                    self.times.append(time.monotonic())
                    break
                except psycopg.Error as error:
                    db = db.close()
                    if error.sqlstate in (None, "40003"):
                        self.unknown.append(row)
                        break
            if is_over.wait(0.02):
                return db and db.close()

    def stall(self, begin, end):
        """The longest time without an acknowledgement that overlaps this span."""
        return max(later - time for time, later in itertools.pairwise(self.times) if time < end and later > begin)


class Disks(unittest.TestCase):
    """The steps of the manual, under writers. A node stops as soon as `WAIT FOR CLUSTER` has returned on the one before."""

    def test_all_disks_are_replaced_in_turn(self):
        self.cluster = Cluster(self, PROGRAM, nodes=3)
        with self.writing():
            for node in self.cluster.nodes:
                self.stop(node)
                self.lose_disk(node)
                self.join(node)
            self.stop(1)
            self.await_writes()

    def test_a_grown_cluster_outlives_its_first_disk(self):
        self.cluster = Cluster(self, PROGRAM, nodes=3, founders=1)
        with self.writing():
            for node in (2, 3):
                self.join(node)
            with await_node(self.cluster, 1) as db:
                db.execute("ALTER TABLE events SET (replicas = 3); WAIT FOR CLUSTER")
            self.cluster.kill(1)
            self.lose_disk(1)
            with await_node(self.cluster, 2) as db:
                db.execute("CREATE TABLE later (k INT PRIMARY KEY)")

    @contextlib.contextmanager
    def writing(self):
        with await_node(self.cluster, 1) as db:
            db.execute("CREATE TABLE events (id BIGINT PRIMARY KEY) WITH (merge_mode = append, regions = 6)")
        self.writers, is_over = [Writer(self.cluster, number) for number in range(WRITERS)], threading.Event()
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            running = [pool.submit(writer.run, is_over) for writer in self.writers]
            try:
                self.await_writes()
                yield
            finally:
                is_over.set()
            for one in running:
                one.result()
        with await_node(self.cluster, 2) as db:
            check_events(self, db, self.writers)

    def await_writes(self):
        """Twenty writes of each writer reach all regions, so each has its majority."""
        counts = [len(writer.times) for writer in self.writers]
        until("all write", lambda: all(len(writer.times) > count + 20 for writer, count in zip(self.writers, counts)))

    def stop(self, node):
        process, log = self.cluster.processes.pop(node), self.cluster.folder / f"node{node}.log"
        before = len(log.read_text())
        process.terminate()
        self.assertEqual(process.wait(120), 0)
        self.assertNotIn("ERROR", log.read_text()[before:])

    def lose_disk(self, node):
        shutil.rmtree(self.cluster.folder / f"data{node}")
        self.await_writes()

    def join(self, node):
        self.cluster.run("join", node=node)
        self.cluster.serve(node)
        with await_node(self.cluster, node) as db:
            db.execute("WAIT FOR CLUSTER")


def check_events(test, db, writers):
    counts = dict(db.execute("SELECT id, count(*) FROM events GROUP BY id").fetchall())
    acknowledged = {row for writer in writers for row in writer.acknowledged}
    unknown = {row for writer in writers for row in writer.unknown}
    test.assertEqual(set(counts.values()), {1}, "a write is doubled")
    test.assertEqual(set(counts) - unknown, acknowledged)


class Stalls(unittest.TestCase):
    def test_stalls(self):
        cluster = Cluster(self, PROGRAM, nodes=3)
        with await_node(cluster, 1) as db:
            db.execute("CREATE TABLE events (id BIGINT PRIMARY KEY) WITH (merge_mode = append, regions = 6)")
            db.execute("CREATE TABLE orders (id INT PRIMARY KEY, shop INT) WITH (regions = 3)")
            db.execute("INSERT INTO orders SELECT value, value % 10 FROM generate_series(1, 60000)")
            db.execute("ADMIN FLUSH TABLE orders")
            db.execute("CREATE MATERIALIZED VIEW shops WITH (fill_rate_limit = 30) AS SELECT shop, count(*) AS n FROM orders GROUP BY shop")

        # The two signals take turns, so both meet the same load of the machine.
        writers, is_over = [Writer(cluster, number) for number in range(WRITERS)], threading.Event()
        spans, unknown = collections.defaultdict(list), collections.Counter()
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            running = [pool.submit(writer.run, is_over) for writer in writers]
            try:
                for _, how, node in itertools.product(range(3), (signal.SIGTERM, signal.SIGKILL), cluster.nodes):
                    before = sum(len(writer.unknown) for writer in writers)
                    spans[how].append(self.restart(cluster, node, how, writers))
                    unknown[how] += sum(len(writer.unknown) for writer in writers) - before
            finally:
                is_over.set()
            for one in running:
                one.result()

        stalls = {how: [max(writer.stall(*span) for writer in writers) for span in spans[how]] for how in spans}
        for how, times in stalls.items():
            figures = f"{statistics.median(times):.2f} ({min(times):.2f} to {max(times):.2f})"
            print(f"{how.name}: stall of {figures} s, {unknown[how]} unknown outcomes")
        ratio = max(stalls[signal.SIGTERM]) / max(stalls[signal.SIGKILL])
        print(f"ratio of the longest stalls: {ratio:.2f}, in {sum(len(writer.times) for writer in writers)} writes")
        self.check_rows(cluster, writers)
        self.assertEqual(unknown[signal.SIGTERM], 0)
        self.assertLessEqual(ratio, 0.25)

    def restart(self, cluster, node, how, writers):
        """Returns the span from the signal until the cluster is ready, and each writer has written again."""
        begin = time.monotonic()
        process = cluster.processes.pop(node)
        process.send_signal(how)
        self.assertEqual(process.wait(), 0 if how == signal.SIGTERM else -how)
        time.sleep(1)
        cluster.serve(node)
        with await_node(cluster, node) as db:
            db.execute("WAIT FOR CLUSTER")

        # A writer may be lucky with its first regions.
        counts = [len(writer.times) for writer in writers]
        until("all write", lambda: all(len(writer.times) > count + 20 for writer, count in zip(writers, counts)))
        end = time.monotonic()
        until("all write", lambda: all(writer.times[-1] > end for writer in writers))
        return begin, end

    def check_rows(self, cluster, writers):
        with await_node(cluster, 1) as db:
            check_events(self, db, writers)
            self.assertEqual(db.execute("SELECT state FROM sys.fills").fetchone(), ("filling",), "the fill ended too early")
            job = db.execute("SHOW JOBS").fetchone()[0]
            db.execute(f"ALTER JOB {job} UNSET rate_limit; WAIT FOR MATERIALIZED VIEW shops")
            self.assertEqual(db.execute("SELECT count(*), min(n), max(n) FROM shops").fetchone(), (10, 6000, 6000))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    PROGRAM = pathlib.Path(sys.argv.pop(1)).resolve()
    unittest.main(defaultTest=["Drain", "Disks"])
