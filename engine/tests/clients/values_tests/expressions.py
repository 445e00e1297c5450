"""Draws expressions that PostgreSQL accepts, over one table. A form names the kind of each operand in braces."""

import random
import re

TABLE = """CREATE TABLE v (id int PRIMARY KEY, i2 smallint, i4 int, i8 bigint, d numeric(10, 2), e numeric(18, 6), n numeric,
    r real, f float, s text, digits text, day date, ts timestamp, t3 timestamp(3), b boolean)"""

# Halves, negative values, skipped and repeated local times, and NULL.
ROWS = """INSERT INTO v VALUES
    (1, 2, 7, 5, 19.99, 0.000125, 2.5, 0.1, 2.5, 'Hello world', '12', '2024-07-15', '2024-07-15 10:30:45.5', '2024-07-15 10:30:45.0006', true),
    (2, -3, -5, -9000000001, -2.50, 123456.789012, -0.0000000001, 2.5, -0.1, ' a,b ', '-7', '1999-12-31', '2024-03-31 02:30:00', '1969-12-31 23:59:59.9995', false),
    (3, 1, 100, 2, 0.10, -3.5, 1000000, 16777217, 1e15, 'x', '2.5', '2024-02-29', '2024-10-27 01:30:00.000001', '2000-01-01 00:00:00', true),
    (4, 12, 3, 1719873000, 1.15, 6.25, 1.50, -7.25, 6, 'abcabc', '90', '2100-07-01', '1969-12-31 23:59:59.999999', '2024-12-31 23:59:59.5', false),
    (5, 4, 2, 3, 3.00, 1, 0.3, 1.5, 1.0000000000000002, '', '1e3', '1970-01-01', '2100-07-01 22:30:00', '2024-01-31 12:00:00', NULL),
    (6, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)"""

# The first list of a kind has its leaves. The kind `rough` has rounded digits, so only continuous operations take it.
KINDS: dict[str, tuple[str, str]] = {
    "int": (
        "i2; i4; i8; 2; 3; (-7); 60; 5000000000",
        """{int} + {int}; {int} - {int}; {int} * {int}; {int} / {int}; {int} % {int}; - {int}; abs({int}); {int} & {int};
        {int} | {int} & {int}; i4 << {small}; 1 << 31; i8 >> {small}; {exact}::int; {exact}::bigint; {float}::bigint; {rough}::bigint;
        {int}::bigint; length({text}); position('b' IN {text}); {date} - {date}; greatest({int}, {int}); coalesce({int}, '0');
        nullif({int}, 2); CASE WHEN {bool} THEN {int} ELSE {int} END; {bool}::int; ascii({text}); gcd({int}, {int})""",
    ),
    "step": ("1; 2; 1.0; 1.5; 1::numeric", "{step} + {step}; {step}::bigint; abs({step}); round({step})"),
    "small": ("0; 1; 2; 3", "0; 1; 2; 3"),
    "exact": (
        "d; e; n; 1.1; 0.5; 2.50; (-0.25); 1e3; 1234567890.1234567",
        """{exact} + {exact}; {exact} - {int}; {exact} * {exact}; {int} * {exact}; {exact} % {exact}; - {exact}; abs({exact});
        round({exact}); round({exact}, {small}); round({exact}, -1); round({rough}::numeric(38, 12), 4); round({int}, 1); trunc({exact}, 1);
        trunc({exact}); floor({exact}); ceil({exact}); {int}::numeric; {exact}::numeric; {exact}::numeric(20, 1); {float}::numeric(30, 4);
        round({float}::numeric, 3); digits::numeric; least({exact}, {int}); coalesce({exact}, 0); nullif({exact}, 0); nullif({int}, 0.0);
        CASE WHEN {bool} THEN {exact} ELSE {int} END; extract({field} FROM {time}); extract({field} FROM {instant});
        extract({day_field} FROM {date}); extract({span_field} FROM {span}); d ^ 2; 1.1 ^ 3""",
    ),
    "rough": (
        "(d / 3); (2 / 3.0); (e / i4); (sqrt(6.25)); (i8 / 7.0)",
        """{exact} / {exact}; {exact} / {int}; {int} / {exact}; {rough} * {rough}; {rough} * {exact}; {rough} / {exact}; abs({rough}) + 1.5;
        - {rough}; sqrt(abs({exact})); ln(abs({exact}) + 2); log(abs({exact}) + 2); power(abs({exact}), 0.5); log(2, abs({exact}) + 2);
        coalesce({rough}, {int}); extract(minute FROM {time}) / 60""",
    ),
    "float": (
        "f; r; 0.1::float; 2.5::float8; '1e300'::float",
        """{float} + {float}; {float} - {exact}; {float} * {int}; {float} / {float}; {exact} / {float}; - {float}; abs({float});
        round({float}); round({int}); floor({float}); ceil({int}); trunc({float}); sqrt({float}); sqrt({int}); {int} ^ 2; 2 * 3 ^ {small};
        - 2 ^ 2; {exact}::float; {int}::float; {exact}::real; {float}::real; digits::float; date_part('{field}', {time});
        greatest({float}, {exact}); CASE WHEN {bool} THEN {float} ELSE {int} END; floor({int}) / 2; nullif({float}, 0); degrees({float})""",
    ),
    "text": (
        "s; digits; 'b'::text; 'a b'::text",
        """{text} || {text}; {text} || {int}; {text} || {float}; {text} || {time}; concat({text}, {exact}, {bool}); concat_ws('-', {date}, {float});
        {int}::text; {exact}::text; {float}::text; {rough}::text; {date}::text; {time}::text; {instant}::text; {span}::text; {bool}::text;
        upper({text}); lower({text}); initcap({text}); trim({text}); rtrim({text}, 'c'); left({text}, {small}); left({text}, -1);
        right({text}, {small}); right({text}, -2); substr({text}, {small}); substr({text}, {small}, 2); substring({text} FROM -1 FOR 3);
        replace({text}, 'a', 'xy'); replace({text}, '', 'y'); lpad({text}, 4, 'xy'); rpad({text}, {small}); repeat({text}, {small});
        reverse({text}); split_part({text}, ',', 2); split_part({text}, 'b', -1); translate({text}, 'abc', 'x'); to_hex(i4); to_hex(i8);
        regexp_replace({text}, '[ab]', '_'); regexp_replace({text}, '(a)', '\\1\\1', 'g'); coalesce({text}, 'none'); s::bytea::text;
        overlay({text} PLACING 'z' FROM 2 FOR 1)""",
    ),
    "date": (
        "day; DATE '2024-01-31'",
        "{date} + {small}; {date} - {small}; {time}::date; {instant}::date; greatest({date}, '2024-03-01'); make_date(2024, 2, 28)",
    ),
    "time": (
        "ts; t3; TIMESTAMP '2024-01-31 10:00:00.123456'; '9999-12-31'::timestamp",
        """{time} + {span}; {time} - {span}; {date} + {span}; {date} - INTERVAL '2 days'; {date}::timestamp; {instant}::timestamp;
        {time}::timestamp(3); {time}::timestamp(0); date_trunc('{unit}', {time}); date_bin('15 minutes', {time}, TIMESTAMP '1900-01-01');
        {instant} AT TIME ZONE {zone}; {date} AT TIME ZONE {zone}; coalesce({time}, '2030-01-01'); least({time}, {date})""",
    ),
    "instant": (
        "ts::timestamptz; to_timestamp(i4); TIMESTAMPTZ '2024-07-01 12:00:00+02'; '2024-07-01 12:00 Europe/Berlin'::timestamptz",
        """{time} AT TIME ZONE {zone}; {instant} + {span}; {date}::timestamptz; to_timestamp({exact}); to_timestamp(f); date_trunc('{unit}', {instant});
        date_trunc('month', {date}); CASE WHEN {bool} THEN {instant} ELSE {time} END; coalesce({instant}, {time}); greatest({instant}, {instant})""",
    ),
    "span": (
        "INTERVAL '1 day'; INTERVAL '1 month'; INTERVAL '90 minutes'; INTERVAL '-1 day 00:00:01.5'; INTERVAL '1.5 days'; '90'::interval",
        """{time} - {time}; {instant} - {time}; {time} - {date}; {span} + {span}; (i4 || ' hours')::interval; (i2::text)::interval;
        {span} - {span}; - {span}; greatest({span}, {span}); least({span}, INTERVAL '36 hours');
        coalesce({span}, {span}); CASE WHEN {bool} THEN {span} ELSE {span} END; (i2 * 12 || ' hours')::interval""",
    ),
    "bool": (
        "b; true",
        """{int} < {exact}; {exact} = {exact}; {float} = {exact}; {float} > {int}; r IN (0.1, 2.5); {exact} BETWEEN {int} AND {float};
        {exact} IN (2.5, 3); {time} < {time}; {time} >= {date}; {instant} > {time}; {time} = '2024-07-15 10:30:45.001'; {text} < {text};
        {text} LIKE '%b_'; {text} ~ '^a'; {int} > '2'; {exact} IS DISTINCT FROM {float}; NOT {bool}; {bool} AND {bool};
        {span} < {span}; {span} = INTERVAL '24 hours'; {span} IN ('1 day', '30 days'); {span} BETWEEN '1 hour' AND {span}""",
    ),
}

WORDS = {
    "field": "year quarter month week day dow isodow doy hour minute second milliseconds microseconds epoch isoyear",
    "day_field": "year month week day isodow epoch",
    "span_field": "epoch days hour minute second month",
    "unit": "year quarter month week day hour second",
    "zone": "'UTC' 'Europe/Berlin' 'america/new_york' 'Asia/Kolkata' 'CET' '+02:00' '-3' 'Australia/Lord_Howe'",
}

# A query, and the kinds that it takes for {}. Each returns a number for the order of its rows, and the value.
QUERIES = [
    *[("SELECT id, {} AS x FROM v", "int exact rough float text date time instant span bool")] * 14,
    ("SELECT 0 AS id, sum({}) / count(*) AS x FROM v", "int exact"),
    ("SELECT 0 AS id, sum(x) / count(x) AS x FROM (SELECT {} AS x FROM v) q", "int"),
    ("SELECT id % 2 AS id, avg({}) AS x FROM v GROUP BY 1", "int exact"),
    ("SELECT id % 2 AS id, round(avg({})) AS x FROM v GROUP BY 1", "int"),
    ("SELECT 0 AS id, max(x) AT TIME ZONE 'Asia/Tokyo' AS x FROM (SELECT {} AS x FROM v) q", "time instant date"),
    ("SELECT id, x::text AS x FROM (SELECT id, {} AS x FROM v) q", "exact rough float instant"),
    ("SELECT id, sum({}) OVER (ORDER BY id ROWS 1 PRECEDING) AS x FROM v", "int exact"),
    ("SELECT id, id AS x FROM v WHERE {}", "bool"),
]

ORDERED = "int exact float text date time instant span"
NUMBERS = "int exact float"

# Queries that pass their values through an operator. Each {} gets another kind. A subquery `q` also runs as a view.
SHAPES = [
    ("SELECT id % 2 AS id, max(x) AS x FROM (SELECT id, {} AS x FROM v) q GROUP BY 1", ORDERED),
    ("SELECT 0 AS id, min(x)::text AS x FROM (SELECT id, {} AS x FROM v) q", "int date time instant span"),
    ("SELECT id % 2 AS id, sum(x) AS x FROM (SELECT id, {} AS x FROM v) q GROUP BY 1", "int exact span"),
    ("SELECT 0 AS id, extract(hour FROM sum(x)) AS x FROM (SELECT id, {} AS x FROM v) q", "span"),
    ("SELECT 0 AS id, extract(epoch FROM avg(x)) AS x FROM (SELECT id, {} AS x FROM v) q", "span"),
    ("SELECT 0 AS id, extract(day FROM avg(x)) AS x FROM (SELECT id, {} AS x FROM v) q", "span"),
    ("SELECT 0 AS id, sum(x * 1e300::float * 1e8::float) > 0 AS x FROM (SELECT id, sign({}) ^ 2 AS x FROM v) q", "float"),
    ("SELECT 0 AS id, count(DISTINCT x) AS x FROM (SELECT id, {} AS x FROM v) q", ORDERED),
    ("SELECT min(id) AS id, count(*) AS x FROM (SELECT id, {} AS x FROM v) q GROUP BY q.x", ORDERED),
    ("SELECT id, rank() OVER (ORDER BY x) AS x FROM (SELECT id, {} AS x FROM v) q", ORDERED),
    ("SELECT 0 AS id, string_agg(id::text, ',') AS x FROM (SELECT id FROM v ORDER BY {} DESC, id) sorted", ORDERED),
    ("SELECT id, count(*) OVER (ORDER BY x RANGE 1.5 PRECEDING) AS x FROM (SELECT id, {} AS x FROM v) q", NUMBERS),
    ("SELECT id, x AT TIME ZONE 'Asia/Tokyo' AS x FROM (SELECT id, {} AS x FROM v) q", "time instant date"),
    ("SELECT id, (x + INTERVAL '1 day')::text AS x FROM (SELECT id, {} AS x FROM v) q", "time instant date"),
    ("SELECT id, x / 2 AS x FROM (SELECT id, {} AS x FROM v) q", NUMBERS),
    ("SELECT id, x / 4 AS x FROM (SELECT id, {} AS x FROM v) a JOIN (SELECT id, {} AS x FROM v) b USING (id, x)", NUMBERS),
    ("SELECT id, x / 4 AS x FROM (SELECT id, i4 AS x FROM v) a JOIN (SELECT id, i4 + 0 * {} AS x FROM v) b USING (id, x)", NUMBERS),
    ("SELECT id, x / 4 AS x FROM (SELECT id, i4 AS x FROM v INTERSECT SELECT id, i4 + 0 * {} FROM v) s", NUMBERS),
    ("SELECT id, x / 4 AS x FROM (SELECT id, {} AS x FROM v EXCEPT SELECT id, {} FROM v) s", NUMBERS),
    ("SELECT id, x / 4 AS x FROM (SELECT id, {} AS x FROM v UNION ALL SELECT id + 10, {} FROM v) s", NUMBERS),
    ("SELECT id, x::text AS x FROM (SELECT id, {} AS x FROM v UNION SELECT id + 10, {} FROM v) s", "date time instant"),
    ("SELECT id, x::text AS x FROM (SELECT id, {} AS x FROM v EXCEPT SELECT id, {} FROM v) s", "span"),
    ("WITH RECURSIVE r (id, x) AS (SELECT 1, {} FROM v WHERE id = 1 UNION ALL SELECT id + 1, x * 1.1 FROM r WHERE id < 3) SELECT * FROM r", NUMBERS),
    ("WITH RECURSIVE r (id, x) AS (SELECT 1, sum({}) FROM v UNION ALL SELECT id + 1, x / 2 FROM r WHERE id < 3) SELECT * FROM r", "int exact"),
    ("SELECT 0 AS id, sum(x / 2) AS x FROM generate_series(1, 4, {}) s (x)", "step"),
]


def expression(draws: random.Random, kind: str, depth: int) -> str:
    if kind in WORDS:
        return draws.choice(WORDS[kind].split())
    leaves, forms = KINDS[kind]
    is_leaf = depth == 0
    form = " ".join(draws.choice((leaves if is_leaf else forms).split(";")).split())
    filled = re.sub(r"\{(\w+)\}", lambda operand: expression(draws, operand[1], draws.randrange(depth)), form)
    return filled if re.fullmatch(r"[\w.]+", filled) else f"({filled})"


def query(seed: int) -> str:
    """An odd seed draws one of the shapes."""
    draws = random.Random(seed)
    text, kinds = draws.choice(SHAPES if seed % 2 else QUERIES)
    return re.sub(r"\{\}", lambda _: expression(draws, draws.choice(kinds.split()), draws.randint(1, 3)), text)
