"""The tables and views of a workload of fills.py. DuckDB holds the rows, and is the reference for each view.

A workload's file has the primary `keys`, the `views`, and the `given_indexes` that PostgreSQL gets for nothing. A view has:

- `sql`, its query. An index has `index` instead.
- `check`, a query of the view `v` that must return DuckDB's rows. The default selects all rows.
- `state`, what PostgreSQL needs to maintain it. An entry is `NAME = QUERY` for a table, or else what an index is on.
"""

import dataclasses
import decimal
import importlib.resources
import pathlib
import re
import string
import tomllib
from typing import Any

import duckdb

from .servers import Row


@dataclasses.dataclass(frozen=True)
class View:
    sql: str = ""
    index: str = ""
    check: str = "SELECT * FROM v"
    state: list[str] = dataclasses.field(default_factory=list)

    def create(self) -> str:
        return f"CREATE INDEX v ON {self.index}" if self.index else f"CREATE MATERIALIZED VIEW v AS {self.sql}"

    def wait(self) -> str:
        subject = f"INDEX v ON {self.index.split()[0]}" if self.index else "MATERIALIZED VIEW v"
        return f"WAIT FOR {subject} TIMEOUT '15m'"

    def create_with_state(self) -> list[str]:
        """Unless `state` has a table `v`, that is the query without its LIMIT, because a later write may promote any row."""
        if self.index:
            return [self.create()]
        entries = self.state
        if not any(entry.startswith("v = ") for entry in entries):
            entries = ["v = " + re.sub(r" ORDER BY [\w, ]+$", "", self.sql), *entries]

        statements = []
        for entry in entries:
            table, _, query = entry.partition(" = ")
            statements.append(f"CREATE TABLE {table} AS {query}" if query else f"CREATE INDEX ON {entry}")
            if query and table != "v":
                statements.append(f"ANALYZE {table}")
        return statements


class Workload:
    def __init__(self, name: str, rows: int, scale: float) -> None:
        text = pathlib.Path(__file__).with_name(f"{name}.toml").read_text()
        file = tomllib.loads(string.Template(text).safe_substitute(ROWS=rows))
        self.keys: dict[str, str] = file["keys"]
        self.given_indexes: list[str] = file.get("given_indexes", [])
        self.duck = duckdb.connect(config={"threads": 1})
        self.duck.execute("SET enable_progress_bar = false")

        if name == "tpch":
            package = pathlib.Path(str(importlib.resources.files("duckdb_extension_tpch")))
            self.duck.load_extension(str(next(package.rglob("tpch.duckdb_extension"))))
            self.duck.execute(f"CALL dbgen(sf = {scale})")
            for number, query in self.duck.sql("FROM tpch_queries()").fetchall():
                file["views"][f"q{number}"]["sql"] = " ".join(query.split()).rstrip(";")
        else:
            self.duck.execute(file["setup"])
        self.views = {view: View(**fields) for view, fields in file["views"].items()}

    def columns(self, table: str) -> str:
        return ", ".join(f"{name} {kind}" for name, kind, *_ in self.duck.sql(f"DESCRIBE {table}").fetchall())

    def export(self, table: str, file: pathlib.Path) -> None:
        """The file's extension selects the format."""
        self.duck.execute(f"COPY {table} TO '{file}'")

    def check(self, view: View, found: list[Row]) -> None:
        """Fails unless `found` is the result of the view's check."""
        expected = self.duck.sql(view.check if view.index else f"WITH v AS ({view.sql}) {view.check}").fetchall()
        assert len(found) == len(expected), f"{view.create()}: {len(found)} rows, and DuckDB has {len(expected)}"
        for ours, theirs in zip(sorted(found, key=nulls_first), sorted(expected, key=nulls_first), strict=True):
            is_same = all(is_same_cell(*cells) for cells in zip(ours, theirs, strict=True))
            assert is_same, f"{view.create()}: {ours}, and DuckDB has {theirs}"


def nulls_first(row: Row) -> list[tuple[bool, Any]]:
    return [(cell is not None, cell) for cell in row]


def is_same_cell(ours: Any, theirs: Any) -> bool:
    """Exact, unless one side is a float. A DECIMAL quotient ends at its scale, where DuckDB has a float."""
    if ours is None or theirs is None or not (isinstance(ours, float) or isinstance(theirs, float)):
        return bool(ours == theirs)
    last_digit = 10.0 ** int(ours.as_tuple().exponent) if isinstance(ours, decimal.Decimal) else 0.0
    return abs(float(ours) - float(theirs)) <= last_digit + 1e-12 * abs(float(theirs))
