"""The edits that refusals give for SQL that PostgreSQL accepts.

A case has an expression over the table `v`, the words of its refusal, and the expression after the edit. The edited
expression must have the value that the first one has in PostgreSQL.
"""

PATTERN = r"write '(.*)'"

# The refusal has the whole edit. It replaces the pattern in the expression.
PATTERNS = [
    "to_char(ts, 'YYYY-MM-DD HH24:MI:SS.US')",
    "to_char(ts, 'FMDD FMMonth YY, HH12:MI AM')",
    "to_char(day, 'Dy Mon DDD IYYY-IW-ID Q')",
    "to_char(t3, 'yyyy-mm-dd\"T\"hh24:mi:ss.MS')",
    "to_date('05.03.2024', 'DD.MM.YYYY')",
    "to_date('2024-03', 'YYYY-MM')",
    "to_timestamp('2024-03-05 10', 'YYYY-MM-DD HH24')",
    "to_timestamp('2024-03-05 10:30:15', 'YYYY-MM-DD HH:MI:SS')",
    "to_timestamp('2024-03-05 12:30 AM', 'YYYY-MM-DD HH12:MI AM')",
]

EXPRESSIONS = [
    ("to_char(day, 'Month')", "rpad(to_char(time, '%B'), 9)", "rpad(to_char(day, '%B'), 9)"),
    ("mod(i4, 3)", "a % b", "i4 % 3"),
    ("div(d, 0.3)", "trunc(a / b, 0)", "trunc(d / 0.3, 0)"),
    ("div(i8, 2)", "trunc(a / b, 0)", "trunc(i8 / 2, 0)"),
    ("sign(d - 3)", "signum(..)", "signum(d - 3)"),
    ("ceiling(d)", "ceil(..)", "ceil(d)"),
    ("width_bucket(abs(d), 0, 20, 4)", "floor((x - low) * n / (high - low)) + 1", "floor((abs(d) - 0) * 4 / (20 - 0)) + 1"),
    ("format('%s: %s', s, f)", "concat(..)", "concat(s, ': ', f)"),
    ("to_number('12.5', '99.9')", "CAST to DECIMAL(p, s)", "'12.5'::DECIMAL(3, 1)"),
    ("ts + make_interval(secs => i4)", "to_timestamp(extract(epoch FROM time) + n)", "to_timestamp(extract(epoch FROM t3) + i4) + (ts - t3)"),
    ("day + i4 * INTERVAL '1 day'", "(n || ' days')::INTERVAL", "day + (i4 || ' days')::INTERVAL"),
    ("extract(epoch FROM (t3 - day) / 2)", "extract(epoch FROM a - b)", "extract(epoch FROM t3 - day) / 2"),
    ("day + (t3 - day)", "CAST the DATE to TIMESTAMP", "day::TIMESTAMP + (t3 - day)"),
    ("s SIMILAR TO '%b_'", "~ '^(..)$'", "s ~ '^(.*b.)$'"),
    ("s::varchar(3)", "left(.., n)", "left(s::TEXT, 3)"),
    ("substring(s || 'b' FROM 'b')", "regexp_replace", "regexp_replace(s || 'b', '.*(b).*', '\\1')"),
    ("i4 OPERATOR(pg_catalog.+) 1", "bare operator", "i4 + 1"),
    ("s LIKE ANY (ARRAY['a%', 'x'])", "one LIKE for each pattern", "s LIKE 'a%' OR s LIKE 'x'"),
    ("i4 > ANY (ARRAY[3, 50])", "one comparison for each element", "i4 > 3 OR i4 > 50"),
    ("(i2, i4) < (2, 8)", "column by column", "i2 < 2 OR i2 = 2 AND i4 < 8"),
    ('s COLLATE "C"', "remove it", "s"),
    ("coalesce(ts, 'infinity'::timestamp) > t3", "'9999-12-31'", "coalesce(ts, '9999-12-31'::timestamp) > t3"),
    ("(d / 1)::text::numeric", "CAST it to DECIMAL(p, s)", "(d / 1)::DECIMAL(10, 2)::text::numeric"),
    ("ts + - INTERVAL '1 day 2 hours'", "subtract it", "ts - INTERVAL '1 day 2 hours'"),
    (
        "date_trunc('day', ts::timestamptz, 'Asia/Tokyo')",
        "date_trunc(unit, instant AT TIME ZONE zone) AT TIME ZONE zone",
        "date_trunc('day', ts::timestamptz AT TIME ZONE 'Asia/Tokyo') AT TIME ZONE 'Asia/Tokyo'",
    ),
]

SQUARES = "greatest(sum(x * x) - sum(x) * avg(x), 0)"

# The same for the select list of a view.
AGGREGATES = [
    ("every(b)", "bool_and(..)", "bool_and(b)"),
    ("variance(x)", "var_samp(..)", f"{SQUARES} / nullif(count(x) - 1, 0)"),
    ("var_pop(x)", f"{SQUARES} / nullif(count(x), 0)", f"{SQUARES} / nullif(count(x), 0)"),
    ("stddev(x)", f"sqrt({SQUARES} / nullif(count(x) - 1, 0))", f"sqrt({SQUARES} / nullif(count(x) - 1, 0))"),
]

# The refusal of `now()` in a view has the whole edit.
CLOCK = r"write (\(.*\)) for now\(\)"
