"""Sources that follow PostgreSQL through Debezium. The connector has its default settings, unless a test passes others."""

import json

import peers
from cluster import until

from .broker import Topic
from .rig import Case, Seedbed, Upstream, nightly, peer

# The upstream type, a value, the source's type, and the cast that gives the expected value in PostgreSQL.
TYPES = [
    ("smallint", "-32768", "SMALLINT", ""),
    ("bigint", "9223372036854775807", "BIGINT", ""),
    ("real", "1.1", "REAL", ""),
    ("real", "NaN", "REAL", ""),
    ("float8", "-Infinity", "DOUBLE", ""),
    ("boolean", "true", "BOOLEAN", ""),
    ("numeric(38, 2)", "-123456789012345678901234567890123456.78", "DECIMAL(38, 2)", ""),
    ("numeric", "1.2500", "DECIMAL(10, 4)", ""),
    ("money", "12.34", "DECIMAL(10, 2)", "::numeric"),
    ("char(4)", "ab", "STRING", ""),
    ("text", 'é\n"😀', "STRING", ""),
    ("bytea", "\\x00ff", "BINARY", ""),
    ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "STRING", "::text"),
    ("jsonb", '{"a": [1]}', "STRING", "::text"),
    ("cidr", "192.0.2.0/24", "STRING", "::text"),
    ("mood", "calm", "STRING", "::text"),
    ("date", "0001-01-01", "DATE", ""),
    ("timestamp", "9999-12-31 23:59:59.999999", "TIMESTAMP(6)", ""),
    ("timestamp(3)", "1969-12-31 23:59:59.999", "TIMESTAMP(3)", ""),
    ("timestamptz", "2024-01-31 12:00:00.5+01", "TIMESTAMP(6)", "::timestamp"),
    ("timestamptz", "infinity", "STRING", "::text"),
]
TYPES_THAT_NEED_A_SCHEMA = [
    ("timestamp(0)", "2024-01-31 12:00", "TIMESTAMP(0)", ""),
    ("time", "24:00", "STRING", "::text"),
    ("time(3)", "12:30:10.5", "STRING", "::text"),
    *[(of, value, "STRING", "::text") for of in ["date", "timestamp", "timestamp(3)"] for value in ["infinity", "-infinity"]],
]
JSON = {f"{part}.converter": "org.apache.kafka.connect.json.JsonConverter" for part in ["key", "value"]}
WITHOUT_SCHEMAS = JSON | {f"{part}.converter.schemas.enable": "false" for part in ["key", "value"]}
TEXT_KEYS = {"key.converter": "org.apache.kafka.connect.storage.StringConverter"}
UNWRAPPED = {"transforms": "unwrap", "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState"}


class Debezium(Case):
    def start(self, schema, tables, settings=None):
        self.pg, self.db = Upstream(self, schema), Seedbed(self)
        self.pg.sql(tables)
        self.pg.capture(settings)

    def follow(self, source, columns, table="t", options=""):
        self.db.sql(f"CREATE SOURCE {source} ({columns}) WITH ({self.pg.options(table)}{options})")

    def assert_follows(self, source, query="SELECT * FROM t"):
        self.assert_rows(self.db, f"SELECT * FROM {source}", self.pg.sql(query))

    def check_changes(self, schema, types, settings=None):
        """Each type arrives in the snapshot and in each kind of change."""
        columns = lambda at: ", ".join(f"c{number} {of[at]}" for number, of in enumerate(types))
        values = ", ".join(f"'{of[1]}'" for of in types)
        insert = f"INSERT INTO t SELECT n, 'a', '{{1, NULL}}', '1 day', {values} FROM generate_series"
        tables = f"""CREATE TYPE mood AS ENUM ('calm');
            CREATE TABLE t (k int, part text, list int[], span interval, {columns(0)}, PRIMARY KEY (k, part))"""
        self.start(schema, f"{tables}; {insert}(1, 4) n", settings)
        self.follow("t", f"k INT, part STRING, list STRING, span BIGINT, {columns(2)}, PRIMARY KEY (k, part)")
        query = f"SELECT k, part, to_json(list)::text, (extract(epoch FROM span) * 1e6)::bigint, {columns(3)} FROM t"
        self.assert_follows("t", query)

        self.pg.sql(f"""{insert}(5, 5) n; INSERT INTO t VALUES (6, 'nulls'); UPDATE t SET c0 = 1, c1 = NULL WHERE k = 2;
            UPDATE t SET k = 0, part = 'b' WHERE k = 3; DELETE FROM t WHERE k = 4""")
        self.assert_follows("t", query)

    def test_the_snapshot_and_changes_of_each_type(self):
        self.check_changes("types", TYPES + TYPES_THAT_NEED_A_SCHEMA)

    @nightly
    def test_changes_without_schemas(self):
        self.check_changes("bare", TYPES, WITHOUT_SCHEMAS)

    @nightly
    def test_unwrapped_changes_with_text_keys(self):
        self.check_changes("unwrapped", TYPES + TYPES_THAT_NEED_A_SCHEMA, UNWRAPPED | TEXT_KEYS)

    @nightly
    def test_large_unchanged_values(self):
        tables = """CREATE TABLE t (k int PRIMARY KEY, n int, words text, bytes bytea, list int[]);
            ALTER TABLE t ALTER words SET STORAGE EXTERNAL, ALTER bytes SET STORAGE EXTERNAL, ALTER list SET STORAGE EXTERNAL;
            INSERT INTO t VALUES (1, 1, repeat('x', 3000), repeat('y', 3000)::bytea, array_fill(7, ARRAY[1000]));
            CREATE TABLE whole (LIKE t INCLUDING ALL); ALTER TABLE whole REPLICA IDENTITY FULL; INSERT INTO whole TABLE t"""
        self.start("large", tables)
        columns = "k INT PRIMARY KEY, n INT, words STRING, bytes BINARY, list STRING"
        query = "SELECT k, n, words, bytes, to_json(list)::text FROM t"
        self.follow("replacing", columns)
        self.follow("merging", columns, options=", merge_mode = 'last_non_null'")
        self.follow("whole", columns, table="whole")

        self.pg.sql("UPDATE t SET n = 2; UPDATE whole SET n = 2")
        for source in ["replacing", "merging", "whole"]:
            self.assert_follows(source, query)
        self.pg.sql("UPDATE t SET n = NULL; UPDATE whole SET n = NULL")
        self.assert_follows("replacing", query)

        # The new key has no stored value to keep.
        self.pg.sql("UPDATE t SET k = 2; UPDATE whole SET k = 2")
        self.assertIn('omits the unchanged value of column "words"', self.db.source_error("replacing", "stopped"))
        self.assertIn("gives a row a new key", self.db.source_error("merging", "stopped"))
        self.assert_follows("whole", query)

    @nightly
    def test_a_killed_connect(self):
        tables = """CREATE TABLE t (k int PRIMARY KEY, n int, words text); ALTER TABLE t ALTER words SET STORAGE EXTERNAL;
            INSERT INTO t SELECT k, 0, repeat('x', 3000) FROM generate_series(1, 10) k"""
        self.start("killed", tables)
        self.follow("t", "k INT PRIMARY KEY, n INT, words STRING")
        self.topic.create(2)
        self.db.sql(f"CREATE SINK s FROM t WITH ({self.options})")
        connect = peer(peers.Connect, self.broker)
        self.pg.sql("UPDATE t SET n = 1")
        # Without an offset, the connector would take a new snapshot. The next offset is stored a minute later.
        until("Connect has stored an offset", lambda: connect.request("GET", "/connectors/killed/offsets")["offsets"])

        self.pg.sql("UPDATE t SET n = 2; UPDATE t SET n = NULL WHERE k > 5")
        self.assert_follows("t")
        connect.kill()
        self.pg.sql("DELETE FROM t WHERE k = 1; INSERT INTO t VALUES (11, 3, 'short')")
        connect.start()
        # A standalone worker forgets its connectors, and keeps their offsets.
        connect.capture(self.pg.postgres, "killed")
        self.assert_follows("t")

        changes = [json.loads(one.value())["payload"] for one in Topic(self.broker, "pg_killed.killed.t").read() if one.value()]
        positions = [change["source"]["lsn"] for change in changes if change["op"] == "u"]
        self.assertLess(len(set(positions)), len(positions), "Connect has repeated no change")
        self.db.sql("WAIT FOR SOURCE t; WAIT FOR SINK s")
        newest = {one.key(): one.value() for one in self.topic.read()}
        rows = [tuple(json.loads(value).values()) for value in newest.values() if value]
        self.assertCountEqual(rows, self.pg.sql("SELECT * FROM t"))

    def check_time_index(self, schema, settings=None):
        tables = """CREATE TABLE t (k int PRIMARY KEY, made timestamp NOT NULL DEFAULT now(), n int, place point NOT NULL);
            INSERT INTO t (k, place) VALUES (1, '1, 2'), (2, '3, 4');
            CREATE TABLE deleted (LIKE t INCLUDING ALL); INSERT INTO deleted TABLE t;
            CREATE TABLE whole (LIKE t INCLUDING ALL); ALTER TABLE whole REPLICA IDENTITY FULL; INSERT INTO whole TABLE t"""
        self.start(schema, tables, settings)
        for table in ["t", "deleted", "whole"]:
            self.follow(table, "k INT, made TIMESTAMP(6), n INT, PRIMARY KEY (k), TIME INDEX (made)", table)
        self.pg.sql("UPDATE t SET n = 2; DELETE FROM deleted; UPDATE whole SET made = now(); DELETE FROM whole WHERE k = 1")
        self.assert_follows("whole", "SELECT k, made, n FROM whole")
        for source in ["t", "deleted"]:
            self.assertIn('key column "made"', self.db.source_error(source, "stopped"))

        self.db.sql("ALTER SOURCE t SET (on_error = 'skip'); RESUME SOURCE t")
        self.assert_follows("t", "SELECT k, made, n FROM t")
        self.assertEqual(self.db.first("SELECT skipped FROM sys.sources WHERE last_error LIKE 'applied offset%'"), 0)

    @nightly
    def test_a_time_index_outside_the_upstream_key(self):
        self.check_time_index("timed")

    @nightly
    def test_a_time_index_with_text_keys(self):
        self.check_time_index("timed_text", TEXT_KEYS)

    @nightly
    def test_a_table_without_a_key(self):
        tables = "CREATE TABLE t (a int, b int); ALTER TABLE t REPLICA IDENTITY FULL"
        self.start("keyless", tables, {"topic.creation.default.partitions": "1"})
        self.follow("t", "a INT, b INT, PRIMARY KEY (a, b)")
        self.pg.sql("INSERT INTO t VALUES (0, 0), (1, 0); DELETE FROM t WHERE a = 0; UPDATE t SET b = 2")
        self.assert_follows("t")

    def truncate(self, schema, settings=None):
        self.start(schema, "CREATE TABLE t (k int PRIMARY KEY, n int DEFAULT 5); INSERT INTO t VALUES (1, 1)", settings)
        self.follow("t", "k INT PRIMARY KEY, n INT")
        self.pg.sql("TRUNCATE t; INSERT INTO t VALUES (2, NULL)")

    @nightly
    def test_the_defaults_hide_a_truncate_and_a_null(self):
        self.truncate("hidden")
        self.assert_rows(self.db, "SELECT * FROM t", [(1, 1), (2, 5)])

    @nightly
    def test_the_settings_of_the_manual_reveal_a_truncate_and_a_null(self):
        advised = {"skipped.operations": "none", "value.converter.replace.null.with.default": "false"}
        self.truncate("revealed", JSON | advised | {"topic.creation.default.partitions": "1"})
        self.assertIn("the upstream table was truncated", self.db.source_error("t", "stopped"))
        self.db.sql("TRUNCATE TABLE t; ALTER SOURCE t SET (on_error = 'skip'); RESUME SOURCE t")
        self.assert_follows("t")
