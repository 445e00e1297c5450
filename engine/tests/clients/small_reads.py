"""Draws the reads for differential.py that need few rows of a table: pages, ends, key lists, and joins with a small side."""

from typing import Any

COLUMNS = ["id", "part", "k", "n", "f"]


class SmallReads:
    """`narrow` has the key `id`, and `pairs` the key `(part, id)`. Column `k` has NULLs and many ties, and `n` refers to an id."""

    TABLES = ("narrow", "pairs")
    VIEW = "SELECT k, count(*) AS n FROM narrow GROUP BY k"

    def __init__(self, generator: Any) -> None:
        self.pick, self.chance = generator.pick, generator.chance
        # The larger size has several blocks, in a row group whose blocks are read alone.
        self.rows: int = self.pick(40, 300, 9000)

    def id(self) -> int:
        """Often at an end of the table."""
        return int(self.pick(0, self.rows - 9, *range(0, self.rows, self.rows // 20)) + self.pick(*range(12)))

    def value(self, column: str) -> int:
        return self.id() if column in ("id", "n") else int(self.pick(0, 1, 2, 3, 6))

    def create(self, table: str) -> str:
        key = "id" if table == "narrow" else "part, id"
        return f"CREATE TABLE {table} (id INT NOT NULL, part INT NOT NULL, k INT, n BIGINT, f DOUBLE, PRIMARY KEY ({key}))"

    def insert(self, table: str, first: int, last: int) -> str:
        salt = self.pick(1, 5, 11)
        cells = f"i, i % 3, nullif(i * {salt} % 7, 5), nullif((i * 37 + {salt}) % {self.rows}, 3), nullif(i % 13, 4) * 0.25 - 1"
        return f"INSERT INTO {table} SELECT {cells} FROM generate_series({first}, {last}) AS s(i)"

    def load(self, table: str) -> str:
        return self.insert(table, 0, self.rows)

    def indexes(self, table: str) -> list[str]:
        chosen = [(at, on) for at, on in enumerate(["k", "n", "f", "k, n", "f, id"]) if self.chance(0.5)]
        return [sql for at, on in chosen for sql in (f"CREATE INDEX i{at} ON {table} ({on})", f"WAIT FOR INDEX i{at} ON {table}")]

    def write(self, table: str) -> str:
        first = self.id()
        match self.pick("insert", "range", "end", "update", "update", "join"):
            case "insert":
                return self.insert(table, first, first + self.pick(0, 5, self.rows // 8))
            case "range":
                return f"DELETE FROM {table} WHERE id BETWEEN {first} AND {first + self.rows // 8}"
            case "end":
                return f"DELETE FROM {table} WHERE id {self.pick(f'< {self.rows // 4}', f'> {self.rows * 3 // 4}')}"
            case "update":
                return f"UPDATE {table} SET k = {self.pick(0, 6, 'NULL')}, n = {self.id()} WHERE {self.condition(table)}"
            case _:
                return f"DELETE FROM {table} WHERE id IN (SELECT o.n FROM narrow o WHERE {self.listed('o', 'id')})"

    def listed(self, row: str, column: str) -> str:
        return f"{row}.{column} IN ({', '.join(str(self.value(column)) for _ in range(self.pick(1, 2, 5, 40)))})"

    def condition(self, row: str) -> str:
        column = self.pick("id", "id", "part", "k", "k", "n")
        pairs = (f"{row}.part = {self.pick(0, 1, 2)} AND {row}.id = {self.id()}" for _ in range(3))
        return str(
            self.pick(
                f"{row}.{column} = {self.value(column)}",
                f"{row}.{column} {self.pick('<', '<=', '>', '>=', '<>')} {self.value(column)}",
                self.listed(row, column),
                f"{row}.{column} IS {self.pick('', 'NOT ')}NULL",
                f"({' OR '.join(pairs)})",
                # No scan takes this one.
                f"({row}.id + {row}.part) % {self.pick(2, 17, 1000)} = 1",
            )
        )

    def where(self, row: str, least: int = 0) -> str:
        conditions = [self.condition(row) for _ in range(max(least, self.pick(0, 0, 1, 1, 2)))]
        return f" WHERE {' AND '.join(conditions)}" if conditions else ""

    def page(self, table: str, keys: list[str], where: str) -> str:
        """It selects only its sort keys, so rows that tie are equal."""
        usual = self.pick("", " DESC")
        order = ", ".join(f"o.{key}{self.pick(*[usual] * 5, ' DESC', ' NULLS FIRST', ' DESC NULLS LAST')}" for key in keys)
        limit = f"LIMIT {self.pick(1, 3, 20, self.rows // 3)} OFFSET {self.pick(0, 0, 2, self.rows // 6)}"
        return f"SELECT {', '.join(f'o.{key}' for key in keys)} FROM {table} o{where} ORDER BY {order} {limit}"

    def join(self) -> str:
        small = self.pick(*self.TABLES)
        source = f"(SELECT * FROM {small} s{self.where('s', 1)}{self.pick('', '', ' ORDER BY s.id DESC LIMIT 4')}) a"
        large, other = f"{self.pick(*self.TABLES)} b", f"{self.pick(*self.TABLES)} c"
        on = f"a.{self.pick('id', 'n')} = b.{self.pick('id', 'id', 'n')}{self.pick('', '', ' AND a.part = b.part')}"
        match self.pick("two", "two", "three", "exists", "list", "groups"):
            case "exists":
                return f"SELECT b.id, b.k FROM {large} WHERE {self.pick('', 'NOT ')}EXISTS (SELECT 1 FROM {source} WHERE {on})"
            case "list":
                return f"SELECT b.id, b.k FROM {large} WHERE b.id {self.pick('', '', 'NOT ')}IN (SELECT a.n FROM {source})"
            case "groups":
                large = f"(SELECT n AS id, part, count(*) AS k, min(id) AS n FROM {self.pick(*self.TABLES)} GROUP BY n, part) b"
            case "three":
                join = self.pick("JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN")
                return f"SELECT a.id, b.k, c.f FROM {other} {join} {large} ON b.n = c.id JOIN {source} ON {on}"
        first, second = self.pick((source, large), (large, source))
        join = self.pick("JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
        return f"SELECT a.id, a.k, b.id AS other, b.n FROM {first} {join} {second} ON {on}"

    def query(self) -> tuple[str, bool]:
        """A query, and whether the order of its rows counts."""
        table = self.pick(*self.TABLES)
        match self.pick("page", "page", "page", "page", "view", "ends", "ends", "list", "join", "join", "join"):
            case "page":
                keys = self.pick("id", "part id", "part", "k", "k id", "k n", "k n id", "k f", "n id", "f", "f id", "id k")
                return self.page(table, keys.split(), self.where("o")), True
            case "view":
                return self.page("totals", self.pick(["k", "n"], ["n", "k"], ["n"]), self.pick("", " WHERE o.n > 9", " WHERE o.k < 4")), True
            case "ends":
                column = self.pick(*COLUMNS)
                calls = self.pick(f"min(o.{column})", f"max(o.{column})", f"min(o.{column}), max(o.{self.pick(column, 'id')})")
                return f"SELECT {calls} FROM {table} o{self.where('o')}", False
            case "list":
                lists = [self.listed("o", column) for column in self.pick(["id"], ["part", "id"], ["n"], ["k", "n"])]
                return f"SELECT * FROM {table} o WHERE {' AND '.join([*lists, *[self.condition('o')] * self.chance(0.3)])}", False
            case _:
                return self.join(), False
