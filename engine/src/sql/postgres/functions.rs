//! The edits for functions of other systems.

use datafusion::sql::sqlparser::ast::FunctionArg;

use crate::error::Error;
use crate::sql::Planner;
use crate::sql::names::mistyped;
use crate::sql::parser::unsupported;

/// The edit for a query that needs the latest row of each group.
pub(in crate::sql) const BY_RANK: &str = "number each group's rows with row_number() OVER (PARTITION BY .. ORDER BY ..) in a \
    subquery, keep number 1, and join that with the groups";

/// The edit for JSON.
pub(in crate::sql) const BY_FIELD: &str = "there is no JSON type; store each field that is read in a column of its own";

/// Names, and their edit. A name that ends with `*` is a prefix.
const EDITS: &[(&str, &str)] = &[
    ("nextval currval", "there are no sequences; remove the DEFAULT, and give the value in each INSERT"),
    ("setval set_config", "remove the statement"),
    (
        "create_hypertable add_dimension set_chunk_time_interval add_continuous_aggregate_policy add_compression_policy",
        "remove the statement: any table can hold a time series, and a view is kept up to date",
    ),
    ("add_retention_policy", "remove the statement; the table option ttl expires rows"),
    ("gen_random_uuid uuid_generate_* uuidv*", "write uuid()"),
    (
        "localtimestamp clock_timestamp statement_timestamp transaction_timestamp getdate sysdate proctime mz_now",
        "write now()",
    ),
    ("tumble tumble_start", "write date_bin(INTERVAL '..', time), which is the start of the window"),
    ("tumble_end", "write date_bin(INTERVAL '..', time) + INTERVAL '..'"),
    ("hop hop_start hop_end", HOP),
    ("time_bucket_gapfill", "write time_bucket; for buckets without rows, LEFT JOIN it to a table of all buckets"),
    (
        "to_tsvector to_tsquery plainto_tsquery setweight",
        "there is no text search; keep the text, and search it with LIKE or ~",
    ),
    ("locf interpolate", "remove it, and fill the gaps in the client"),
    ("first last arg_min arg_max min_by max_by", BY_RANK),
    ("any_value", "write min(..)"),
    ("every", "write bool_and(..)"),
    ("count_if countif", "write count(*) FILTER (WHERE ..)"),
    ("approx_count_distinct", "write count(DISTINCT ..)"),
    ("variance", "write var_samp(..)"),
    ("mode", "count each value with GROUP BY, and keep the most frequent one with row_number() OVER (..) = 1"),
    ("percentile_disc approx_percentile percentile_agg", "a query has percentile_cont, and a view has no percentile"),
    ("group_concat listagg", "a query has string_agg, and a view has no replacement"),
    (
        "json_agg jsonb_agg json_object_agg jsonb_object_agg",
        "there is no JSON type; select the rows, and nest them in the client",
    ),
    ("json_build_* jsonb_build_* to_json to_jsonb row_to_json", "there is no JSON type; select each field as a column"),
    ("json_* jsonb_*", BY_FIELD),
    (
        "array_* cardinality string_to_array regexp_split_to_*",
        "there is no array type; store each element as a row of a table",
    ),
    ("age", "no function counts months; a - b is in days, and extract(epoch FROM a - b) in seconds"),
    ("datediff date_diff timestampdiff", "subtract the times: extract(epoch FROM a - b) is in seconds"),
    ("date_add dateadd date_sub timestampadd", "add or subtract an INTERVAL"),
    (
        "make_interval",
        "write INTERVAL '..'; for a number of seconds in a column, write to_timestamp(extract(epoch FROM time) + n)",
    ),
    ("year quarter month week day hour minute second", "write extract(field FROM time)"),
    ("strftime", "write to_char(time, '%Y-%m-%d')"),
    (
        "similar_to_escape similar_escape",
        "write the pattern as a regular expression: '^(..)$', with .* for % and . for _",
    ),
    ("to_number", "write a CAST to DECIMAL(p, s)"),
    ("mod", "write a % b"),
    ("div", "write trunc(a / b, 0)"),
    ("sign", "write signum(..)"),
    ("ceiling", "write ceil(..)"),
    ("width_bucket", "write floor((x - low) * n / (high - low)) + 1 for the values in the range"),
    ("if iff iif", "write CASE WHEN .. THEN .. ELSE .. END"),
    ("format", "write concat(..) of the parts of the pattern and the values"),
];

/// The edit for windows that overlap.
pub(in crate::sql) const HOP: &str = "write a UNION ALL with one SELECT for each slide in a window: the starts of their windows \
    are date_bin(slide, time), date_bin(slide, time) - slide, and so on";

/// The message for a call of `name`, which is no function.
pub(in crate::sql) fn unknown(name: &str) -> String {
    let is_it = |known: &str| known.strip_suffix('*').map_or(known == name, |prefix| name.starts_with(prefix));
    let edit = EDITS.iter().find(|(names, _)| names.split(' ').any(is_it));
    let planner = Planner::new();
    match (edit, mistyped(name, planner.function_names())) {
        (Some((_, edit)), _) => format!("Invalid function '{name}'; {edit}"),
        (None, Some(meant)) => format!("Invalid function '{name}'. Did you mean '{meant}'?"),
        (None, None) => format!(
            "Invalid function '{name}'; no replacement is known, and functions cannot be created. Write out its \
             expression, or store its result in a column"
        ),
    }
}

/// The error for `TUMBLE(table, time, size)` or `HOP(table, time, slide, size)` in FROM.
pub(in crate::sql) fn time_window(name: &str, arguments: &[FunctionArg]) -> Error {
    let edit = match (name, arguments) {
        ("tumble", [table, time, size]) => {
            let start = format!("date_bin({size}, {time})");
            format!(
                "write (SELECT *, {start} AS window_start, {start} + {size} AS window_end FROM {table}) in its place"
            )
        }
        ("tumble", _) => "read the table itself, and write date_bin(size, time, origin) for window_start".to_string(),
        _ => HOP.to_string(),
    };
    unsupported(name.to_uppercase(), &edit)
}

/// PostgreSQL's fields of `to_char`, each before those that it begins with, and those of `strftime`.
const FIELDS: &str = "YYYY %Y IYYY %G YY %y FMMonth %B Mon %b FMMM %-m MM %m DDD %j FMDD %-d DD %d FMDay %A Dy %a \
    HH24 %H HH12 %I HH %I MI %M SS %S MS %3f US %6f AM %p PM %p IW %V ID %u Q %q yyyy %Y mm %m dd %d hh24 %H mi %M ss %S";

/// The edit for a `pattern` of PostgreSQL's `to_char`.
pub(in crate::sql) fn for_to_char(pattern: &str) -> String {
    if ["Month", "Day"].iter().any(|name| pattern.replace(&format!("FM{name}"), "").contains(name)) {
        return "Month and Day are padded, so write rpad(to_char(time, '%B'), 9) or rpad(to_char(time, '%A'), 9) for them".into();
    }
    let fields = Vec::from_iter(FIELDS.split(' '));
    let (mut rest, mut translated) = (pattern, String::new());
    while let Some(first) = rest.chars().next() {
        let (written, meant) = match fields.chunks(2).find(|field| rest.starts_with(field[0]) && !rest.to_uppercase().starts_with("SSSS")) {
            Some(field) => (field[0].len(), field[1]),
            None if first == '"' => {
                let quoted = rest[1..].split('"').next().unwrap_or_default();
                (rest.len().min(quoted.len() + 2), quoted)
            }
            None if !first.is_alphanumeric() || first.is_ascii_digit() && translated.contains('%') => (first.len_utf8(), &rest[..first.len_utf8()]),
            None => return "for a time, write the fields of strftime, like '%Y-%m'; for a number, round it and CAST it to TEXT".into(),
        };
        translated += meant;
        rest = &rest[written..];
    }
    format!("write '{translated}'")
}
