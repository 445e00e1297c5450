//! Text that several reports share. Pure.

use std::fmt::Write;

pub(crate) use super::events::columns;
pub(crate) use super::screen::FailureScreen;
use super::verdict::Tally;
use crate::hash::Hash128;
use crate::outcome::Outcome;
use crate::outcome::report::ResultRows;
pub(crate) use crate::text::{counted, seconds};

/// The most rows that a result lists. A longer one has its first [`SAMPLE_ROWS`] rows and a digest of all.
pub(super) const RESULT_ROWS: usize = 2_000;
/// That limit in the formats 1 and 2.
const FORMER_RESULT_ROWS: usize = 40;
const SAMPLE_ROWS: usize = 10;

/// The rows of the `result` queries, as snapshots of the formats 1 and 2 list them.
pub(crate) fn result_text(result: &[ResultRows]) -> String {
    tables(result, FORMER_RESULT_ROWS)
}

/// Each query, with a table of at most `rows_max` rows.
pub(super) fn tables(result: &[ResultRows], rows_max: usize) -> String {
    let mut text = String::new();
    for (at, one) in result.iter().enumerate() {
        if at > 0 {
            text.push('\n');
        }
        let _ = writeln!(text, "{}", one.query.trim());
        let long = one.rows.len() > rows_max;
        let shown = if long { &one.rows[..SAMPLE_ROWS] } else { &one.rows[..] };
        let mut widths: Vec<usize> = one.columns.iter().map(|column| column.chars().count()).collect();
        for row in shown {
            for (width, value) in widths.iter_mut().zip(row) {
                *width = (*width).max(value.chars().count());
            }
        }
        let line = |cells: &[String]| {
            let cells = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            format!("  {}", cells.collect::<Vec<_>>().join("  ").trim_end())
        };
        let _ = writeln!(text, "{}", line(&one.columns));
        let _ = writeln!(text, "{}", line(&widths.iter().map(|width| "-".repeat(*width)).collect::<Vec<_>>()));
        for row in shown {
            let _ = writeln!(text, "{}", line(row));
        }
        if long {
            // The lengths keep ("ab", "c") and ("a", "bc") apart.
            let mut digest = Hash128::default();
            for cell in one.rows.iter().flatten() {
                digest.word(cell.len() as u64);
                digest.write(cell.as_bytes());
            }
            let _ = writeln!(text, "  .. {} rows, digest {:032x}", one.rows.len(), digest.finish());
        }
    }
    text
}

/// The story, as it is reviewed.
pub(crate) fn story_text(story: &[String]) -> String {
    story.iter().fold(String::new(), |text, line| text + line + "\n")
}

/// `1 passed, 4 failed (safety)`
pub(crate) fn outcomes<'a>(counts: impl IntoIterator<Item = (&'a Outcome, &'a u64)>) -> String {
    Tally::of(counts, 0).to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::text::with_region_names;

    #[test]
    fn regions_have_the_names_of_their_tables() {
        let tables = BTreeMap::from([(5, "flights".to_string())]);
        let text = "t5/0: r4 at 1.11, (t5/12) and t5/1.\nregions/t5/0/1.sst of t6/0, t5/";
        let told = "flights/0: r4 at 1.11, (flights/12) and flights/1.\nregions/t5/0/1.sst of t6/0, flights/";
        assert_eq!(with_region_names(&tables, text), told);
    }

    #[test]
    fn a_long_result_is_a_digest_and_a_sample() {
        let rows = |n: usize| (0..n).map(|at| vec![format!("{at:03}"), "x".to_string()]).collect();
        let of = |n: usize| ResultRows { query: "SELECT".into(), columns: vec!["a".into(), "b".into()], rows: rows(n) };
        let text = result_text(&[of(2)]);
        assert_eq!(text, "SELECT\n  a    b\n  ---  -\n  000  x\n  001  x\n");
        let (long, other) = (result_text(&[of(41)]), result_text(&[of(42)]));
        assert_eq!(long.lines().count(), 14);
        assert!(long.contains(".. 41 rows, digest ") && long != other);
    }
}
