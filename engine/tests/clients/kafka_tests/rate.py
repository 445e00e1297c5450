"""A benchmark: the rows per CPU second of a source, beside INSERT of the same rows."""

import collections
import json
import os
import pathlib
import statistics

import pyarrow.parquet

from .rig import Case, Seedbed

FLIGHTS = pathlib.Path(__file__).resolve().parents[4] / "scenarios/data/flights-2013.parquet"
KEY = ["origin", "carrier", "flight", "sched_dep"]
FIELDS = ["dep_delay", "arr_delay", "air_time", "dest", "tailnum", "distance"]
COLUMNS = """origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3), dep_delay INT, arr_delay INT, air_time INT,
    dest STRING, tailnum STRING, distance INT, PRIMARY KEY (origin, carrier, flight, sched_dep)"""


class Rate(Case):
    def test_a_topic_beside_insert(self):
        """Each side takes the same rows into a new table, five times in turn."""
        rows = flights(int(os.environ.get("ROWS", 100_000)))
        keys = [json.dumps({name: row[name] for name in KEY}) for row in rows]
        self.topic.create(4).send(zip(keys, rows), self.topic.producer({"compression.type": "lz4"}))
        literal = lambda cell: "NULL" if cell is None else repr(cell)
        tuples = ["(" + ",".join(literal(row[name]) for name in KEY + FIELDS) + ")" for row in rows]
        inserts = [f"INSERT INTO t VALUES {','.join(tuples[at : at + 1_000])}" for at in range(0, len(tuples), 1_000)]
        sides = {
            "topic": [f"CREATE SOURCE t ({COLUMNS}) WITH ({self.options})", "WAIT FOR SOURCE t TIMEOUT '10m'"],
            "INSERT": [f"CREATE TABLE t ({COLUMNS})", *inserts],
        }

        rates = collections.defaultdict(list)
        db = Seedbed(self)
        for side, statements in list(sides.items()) * 5:
            before = cpu_seconds(db.processes[1])
            for statement in statements:
                db.run("sql", statement)
            rates[side].append(len(rows) / (cpu_seconds(db.processes[1]) - before))
            self.assertEqual(db.first("SELECT count(*) FROM t"), len(set(keys)))
            db.sql("DROP TABLE t")
        for side, measured in rates.items():
            print(f"{side}: {statistics.median(measured):,.0f} rows per CPU second ({min(measured):,.0f} to {max(measured):,.0f})")
        print(f"ratio: {statistics.median(topic / insert for topic, insert in zip(*rates.values())):.2f}")


def flights(count):
    rows = pyarrow.parquet.read_table(FLIGHTS, columns=KEY + FIELDS).slice(0, count).to_pylist()
    for row in rows:
        row["sched_dep"] = row["sched_dep"].replace(tzinfo=None).isoformat()
    return rows


def cpu_seconds(process):
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
