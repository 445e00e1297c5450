//! Keys, rows and fill positions as text, and differing rows as a diff.
//!
//! Oracles call this module only after a check has failed, so a passing run formats nothing.

use std::collections::BTreeMap;
use std::fmt::Display;

use arrow::util::display::array_value_to_string;
use engine::types::{ColumnType, FeederLeg, FillPosition, Key, Position, RegionId, Schema, Value, Vote, decode_key};

use crate::facts::Model;
use crate::facts::fills::EPOCH_ATTEMPTS;
use crate::facts::rows::Row;
use crate::facts::rows::unique::Duplicate;
use crate::text::{counted, printable_line};

/// A diff lists this many differing rows and counts the others.
const DIFF_ROWS: usize = 6;
/// A wider diff leaves out columns in which the rows agree.
const DIFF_WIDTH: usize = 110;

/// The newest schema of a region, if the model knows its table.
pub(crate) fn schema_of(model: &Model, region: RegionId) -> Option<&Schema> {
    let newest = model.region(region).and_then(|region| region.newest());
    newest.or_else(|| model.table(region.table()).map(|table| &table.schema))
}

/// A cell as SQL prints it. Dates, timestamps and decimals need their column's type.
pub(crate) fn value_text(value: &Value, column_type: ColumnType) -> String {
    let is_scaled = matches!(value, Value::Date(_) | Value::Timestamp(_) | Value::Decimal(_));
    if !is_scaled || !value.fits(column_type) {
        return printable_line(&value.to_string());
    }
    let cell = Value::to_array(std::slice::from_ref(value), column_type);
    // Arrow refuses dates beyond the calendar; those stay numbers.
    array_value_to_string(&cell, 0).ok().filter(|text| !text.starts_with("ERROR")).unwrap_or_else(|| value.to_string())
}

/// The values of a key: `('EWR', 1187, 2013-01-01T09:00:00)`. A key that does not fit `schema` is printed as a binary
/// value.
pub(crate) fn key_text(schema: Option<&Schema>, key: &Key) -> String {
    let decoded = schema.and_then(|schema| {
        let types: Vec<ColumnType> = schema.key().iter().map(|at| schema.columns()[*at].column_type).collect();
        let values = decode_key(key, &types).ok()?;
        Some(list(values.iter().zip(types).map(|(value, column_type)| value_text(value, column_type))))
    });
    format!("({})", decoded.unwrap_or_else(|| Value::Binary(key.0.to_vec()).to_string()))
}

/// The values of a row, in the order of its columns.
pub(crate) fn row_text(schema: Option<&Schema>, row: &Row) -> String {
    format!("({})", list(cells(schema, row)))
}

/// `these rows have (email) = ('a'):`, and the visible cells of the first two.
pub(crate) fn duplicate_lines(Duplicate { schema, index, value, rows }: &Duplicate) -> Vec<String> {
    let names = list(schema.indexed_columns(index).map(|column| printable_line(&column.name)));
    let value =
        list(schema.indexed_columns(index).zip(value).map(|(column, cell)| value_text(cell, column.column_type)));
    let row = |row: &Row| {
        let cells = schema.visible_columns().map(|column| {
            format!("{} = {}", printable_line(&column.name), value_text(&row[&column.id], column.column_type))
        });
        format!("  {}", list(cells))
    };
    let more = (rows.len() > 2).then(|| format!("  .. and {} more", rows.len() - 2));
    let head = format!("these rows have ({names}) = ({value}):");
    [head].into_iter().chain(rows.iter().take(2).map(row)).chain(more).collect()
}

fn cells(schema: Option<&Schema>, row: &Row) -> Vec<String> {
    let Some(schema) = schema else { return row.iter().map(|(_, cell)| cell.to_string()).collect() };
    // A client may have read the row before the column was added.
    let cell = |column: &engine::types::Column| {
        row.get(&column.id).map_or_else(|| "-".to_string(), |cell| value_text(cell, column.column_type))
    };
    schema.columns().iter().map(cell).collect()
}

/// How far a view's region is with a source region, whose schema is `schema`.
pub(crate) fn position_text(schema: Option<&Schema>, position: &FillPosition) -> String {
    match (position.done, &position.within) {
        (None, None) => "the start".to_string(),
        (Some(done), None) => format!("the end of {done}"),
        (None, Some((upto, last))) => format!("just {} of {upto}", place_text(schema, last)),
        (Some(done), Some((upto, last))) => format!("just {} of {done}..{upto}", place_text(schema, last)),
    }
}

/// A place in a scan: `before key (7)`, `after key (7)`, or between two versions of a key.
pub(crate) fn place_text(schema: Option<&Schema>, place: &Position) -> String {
    let key = key_text(schema, &place.key);
    match place.sequence.0 {
        0 => format!("after key {key}"),
        u64::MAX => format!("before key {key}"),
        _ => format!("after version {} of key {key}", place.sequence),
    }
}

/// The leader that has a fill's epoch: `term 3`, or `term 3, attempt 2` if it has restarted the fill.
pub(crate) fn epoch_text(epoch: u64) -> String {
    match (epoch >> EPOCH_ATTEMPTS, epoch & ((1 << EPOCH_ATTEMPTS) - 1)) {
        (term, 0) => format!("term {term}"),
        (term, restarts) => format!("term {term}, attempt {}", restarts + 1),
    }
}

/// `a vote for r2 in term 3`
pub(crate) fn vote_text(vote: Option<Vote>) -> String {
    match vote {
        None => "no vote".to_string(),
        Some(Vote { term, voted_for, committed: false }) => format!("a vote for {voted_for} in term {term}"),
        Some(Vote { term, voted_for, committed: true }) => format!("{voted_for} as the leader of term {term}"),
    }
}

/// A source region, with its leg if the view's query has several scans.
pub(crate) fn source_text(source: FeederLeg) -> String {
    match source.leg {
        0 => source.feeder.to_string(),
        leg => format!("{} (leg {leg})", source.feeder),
    }
}

/// `a, b, c`, or `none`.
pub(crate) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "none".to_string() } else { items.join(", ") }
}

/// One row of a [`Diff`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Differing {
    /// Expected and not found.
    Missing(Vec<String>),
    /// Found and not expected.
    Unexpected(Vec<String>),
}

/// The rows in which two results differ.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diff {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The positions of the columns that identify a row. They are never left out.
    pub key: Vec<usize>,
    /// How many rows were expected.
    pub expected: usize,
    /// How many rows were found.
    pub found: usize,
    /// The differing rows, in the order in which they are printed.
    pub rows: Vec<Differing>,
}

impl Diff {
    /// The counts, then a table of the first differing rows.
    pub(crate) fn lines(&self) -> Vec<String> {
        let missing = self.rows.iter().filter(|row| matches!(row, Differing::Missing(_))).count();
        let mut lines = vec![format!(
            "expected {}, found {}: {missing} missing (-), {} unexpected (+)",
            counted(self.expected as u64, "row"),
            self.found,
            self.rows.len() - missing
        )];

        let mut table = vec![(' ', &self.columns)];
        table.extend(self.rows.iter().take(DIFF_ROWS).map(|row| match row {
            Differing::Missing(cells) => ('-', cells),
            Differing::Unexpected(cells) => ('+', cells),
        }));
        let count = table.iter().map(|(_, cells)| cells.len()).max().unwrap_or_default();
        let width = |at: usize| table.iter().filter_map(|(_, cells)| Some(cells.get(at)?.chars().count())).max();
        let widths: Vec<usize> = (0..count).map(|at| width(at).unwrap_or_default()).collect();
        let shown = self.columns_that_fit(&table[1..], &widths);
        for (sign, cells) in table {
            let cell = |at: &usize| format!("{:<1$}", cells.get(*at).map_or("", String::as_str), widths[*at]);
            let cells: Vec<String> = shown.iter().map(cell).collect();
            lines.push(format!("{sign} {}", cells.join("  ")).trim_end().to_string());
        }

        let left_out = [(self.rows.len().saturating_sub(DIFF_ROWS), "more row"), (count - shown.len(), "more column")];
        let left_out = left_out.iter().filter(|(count, _)| *count > 0).map(|(count, one)| counted(*count as u64, one));
        let left_out: Vec<String> = left_out.collect();
        if !left_out.is_empty() {
            lines.push(format!("  .. and {}", left_out.join(" and ")));
        }
        lines
    }

    /// Drops columns from the right until the table fits, but no key column and none in which two versions of a row
    /// differ.
    fn columns_that_fit(&self, rows: &[(char, &Vec<String>)], widths: &[usize]) -> Vec<usize> {
        let same_row = |a: &[String], b: &[String]| self.key.iter().all(|at| a.get(*at) == b.get(*at));
        let differs = |at: usize| {
            rows.windows(2).any(|pair| same_row(pair[0].1, pair[1].1) && pair[0].1.get(at) != pair[1].1.get(at))
        };
        let mut shown: Vec<usize> = (0..widths.len()).collect();
        while shown.iter().map(|at| widths[*at] + 2).sum::<usize>() > DIFF_WIDTH {
            let Some(spare) = shown.iter().rposition(|at| !self.key.contains(at) && !differs(*at)) else { break };
            shown.remove(spare);
        }
        shown
    }
}

/// Rows as [`rows_diff`] takes them.
pub(crate) fn pairs(rows: &[(Key, Row)]) -> impl Iterator<Item = (&Key, &Row)> {
    rows.iter().map(|(key, row)| (key, row))
}

/// The least key whose rows differ between two results.
pub(crate) fn first_difference<'a>(
    expected: impl IntoIterator<Item = (&'a Key, &'a Row)>,
    found: impl IntoIterator<Item = (&'a Key, &'a Row)>,
) -> Option<&'a Key> {
    surplus(expected, found).first().map(|((key, _), _)| *key)
}

/// How many more copies of each differing row were found than expected, by key.
fn surplus<'a>(
    expected: impl IntoIterator<Item = (&'a Key, &'a Row)>,
    found: impl IntoIterator<Item = (&'a Key, &'a Row)>,
) -> Vec<((&'a Key, &'a Row), i64)> {
    let mut surplus: BTreeMap<(&Key, &Row), i64> = BTreeMap::new();
    expected.into_iter().for_each(|row| *surplus.entry(row).or_default() -= 1);
    found.into_iter().for_each(|row| *surplus.entry(row).or_default() += 1);
    let mut differing: Vec<_> = surplus.into_iter().filter(|(_, copies)| *copies != 0).collect();
    differing.sort_by_key(|((key, _), copies)| (*key, *copies));
    differing
}

/// The diff of two results whose rows have keys. The first line names the first key that differs.
pub(crate) fn rows_diff<'a>(
    schema: Option<&Schema>,
    expected: impl IntoIterator<Item = (&'a Key, &'a Row)>,
    found: impl IntoIterator<Item = (&'a Key, &'a Row)>,
) -> Vec<String> {
    let (expected, found): (Vec<_>, Vec<_>) = (expected.into_iter().collect(), found.into_iter().collect());
    let differing = surplus(expected.iter().copied(), found.iter().copied());
    let Some(((first, _), _)) = differing.first() else {
        let out_of_order = expected.iter().zip(&found).find(|(expected, found)| expected != found);
        let line = out_of_order.map(|((expected, _), (found, _))| {
            let expected = key_text(schema, expected);
            let found = key_text(schema, found);
            format!("the rows are in the wrong order: key {found} is in the place of key {expected}")
        });
        return line.into_iter().collect();
    };

    let rows = differing.iter().flat_map(|((_, row), copies)| {
        let cells = cells(schema, row);
        let row = if *copies < 0 { Differing::Missing(cells) } else { Differing::Unexpected(cells) };
        std::iter::repeat_n(row, copies.unsigned_abs() as usize)
    });
    let diff = Diff {
        columns: schema.into_iter().flat_map(Schema::columns).map(|column| column.name.clone()).collect(),
        key: schema.map(Schema::key).unwrap_or_default(),
        expected: expected.len(),
        found: found.len(),
        rows: rows.collect(),
    };
    [vec![format!("the first difference is at key {}", key_text(schema, first))], diff.lines()].concat()
}

#[cfg(test)]
mod tests {
    use engine::types::{Column, ColumnId, Sequence, TimeUnit, encode_key};

    use super::*;
    use crate::facts::rows::row;

    const TIME: ColumnType = ColumnType::Timestamp(TimeUnit::Millisecond);

    /// `city` and `at` are the key; `fields` string columns follow.
    fn schema(fields: u32) -> Schema {
        let column = |id: u32, name: String, column_type| Column {
            id: ColumnId(id),
            name,
            column_type,
            nullable: false,
            default: None,
            is_plain: false,
        };
        let mut columns = vec![column(1, "city".into(), ColumnType::String), column(2, "at".into(), TIME)];
        columns.extend((0..fields).map(|at| column(3 + at, format!("f{at}"), ColumnType::String)));
        Schema::new(1, columns, &["city".into(), "at".into()], None).unwrap()
    }

    fn keyed(schema: &Schema, city: &str, fields: &[&str]) -> (Key, Row) {
        let key = [Value::String(city.into()), Value::Timestamp(86_400_000)];
        let cells = key.iter().cloned().chain(fields.iter().map(|field| Value::String(field.to_string())));
        (encode_key(&key, &[ColumnType::String, TIME]), row(schema, cells))
    }

    fn diff(schema: &Schema, expected: &[(Key, Row)], found: &[(Key, Row)]) -> Vec<String> {
        rows_diff(Some(schema), pairs(expected), pairs(found))
    }

    #[test]
    fn keys_and_positions_are_values() {
        let schema = schema(0);
        let (key, _) = keyed(&schema, "Oslo", &[]);
        assert_eq!(key_text(Some(&schema), &key), "('Oslo', 1970-01-02T00:00:00)");
        assert_eq!(key_text(Some(&schema), &Key(vec![7].into())), "(x'07')");
        let within = Some((Sequence(9), Position { key, sequence: Sequence(0) }));
        let text = |done, within| position_text(Some(&schema), &FillPosition { done, within });
        assert_eq!(text(None, None), "the start");
        assert_eq!(text(Some(Sequence(4)), None), "the end of s4");
        assert_eq!(text(Some(Sequence(4)), within), "just after key ('Oslo', 1970-01-02T00:00:00) of s4..s9");
        let place = |sequence| place_text(None, &Position { key: Key(vec![7].into()), sequence: Sequence(sequence) });
        assert_eq!([place(u64::MAX), place(3)], ["before key (x'07')", "after version s3 of key (x'07')"]);
        assert_eq!(value_text(&Value::Decimal(-1250), ColumnType::Decimal { precision: 9, scale: 2 }), "-12.50");
        assert_eq!(value_text(&Value::Timestamp(i64::MAX), TIME), i64::MAX.to_string());
    }

    #[test]
    fn a_diff_has_changed_missing_and_doubled_rows_and_no_equal_ones() {
        let schema = schema(1);
        let of = |rows: &[(&str, &str)]| rows.iter().map(|(city, f)| keyed(&schema, city, &[f])).collect::<Vec<_>>();
        let expected = of(&[("A", "same"), ("B", "new"), ("C", "lost"), ("D", "once")]);
        let found = of(&[("A", "same"), ("B", "an old"), ("D", "once"), ("D", "once")]);
        let wanted = [
            "the first difference is at key ('B', 1970-01-02T00:00:00)",
            "expected 4 rows, found 4: 2 missing (-), 2 unexpected (+)",
            "  city  at                   f0",
            "- 'B'   1970-01-02T00:00:00  'new'",
            "+ 'B'   1970-01-02T00:00:00  'an old'",
            "- 'C'   1970-01-02T00:00:00  'lost'",
            "+ 'D'   1970-01-02T00:00:00  'once'",
        ];
        assert_eq!(diff(&schema, &expected, &found), wanted);
        let swapped = diff(&schema, &expected[..2], &[expected[1].clone(), expected[0].clone()]);
        assert!(swapped[0].starts_with("the rows are in the wrong order: key ('B', "), "{swapped:?}");
    }

    #[test]
    fn a_large_diff_keeps_the_differing_column_and_counts_what_it_leaves_out() {
        let (schema, wide) = (schema(5), "x".repeat(30));
        let rows = |last: &str| {
            let row = |city: u32| keyed(&schema, &city.to_string(), &[&wide, &wide, &wide, &wide, last]);
            (0..5).map(row).collect::<Vec<_>>()
        };
        let lines = diff(&schema, &rows("right"), &rows("wrong"));
        assert!(lines[3].ends_with("'right'") && lines[4].ends_with("'wrong'"), "{lines:#?}");
        assert!(lines.iter().all(|line| line.len() <= DIFF_WIDTH), "{lines:#?}");
        assert_eq!(lines.last().unwrap(), "  .. and 4 more rows and 2 more columns");
    }
}
