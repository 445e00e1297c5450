//! Chooses the pieces of a file that are left to send.

use std::ops::Range;

use crate::protocol::load::FileProgress;

/// The rows of each piece to send. `regions` says what each region has. `ends` has the end of each piece of a new
/// ingest.
///
/// A piece is sent only when all regions have the one before it. So only the last piece that any region has can be
/// incomplete. It is sent again with the same bounds, whatever `ends` says.
pub(super) fn pieces(regions: &[Option<FileProgress>], ends: &[u64]) -> Vec<Range<u64>> {
    let total = ends.last().copied().unwrap_or(0);
    let known = || regions.iter().flatten();
    // Otherwise the table was truncated during the ingest.
    let has_beginning = known().any(|known| known.pieces.as_ref().is_none_or(|pieces| pieces.first == 0));
    let last = known().filter_map(|known| Some(known.pieces.as_ref()?.last.clone())).max_by_key(|rows| rows.start);
    let last = last.filter(|_| has_beginning).unwrap_or(0..0);
    let end =
        |known: &Option<FileProgress>| Some(known.as_ref()?.pieces.as_ref().map_or(total, |pieces| pieces.last.end));
    let everywhere = regions.iter().map(end).min().flatten().filter(|_| has_beginning).unwrap_or(0);
    let mut start = last.start.max(everywhere);
    let mut pieces = Vec::new();
    for end in [last.end.min(total)].into_iter().chain(ends.iter().copied().filter(|end| *end > last.end)) {
        if end > start {
            pieces.push(start..end);
            start = end;
        }
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::load::Pieces;

    #[test]
    fn an_ingest_resumes_with_the_last_piece_that_a_region_may_lack() {
        let has = |first, last| Some(FileProgress { checksum: 1, pieces: Some(Pieces { first, last }) });
        let whole = || Some(FileProgress { checksum: 1, pieces: None });
        for (regions, expected) in [
            ([None, None], "[0..10, 10..20, 20..25]"),
            ([has(0, 10..20), None], "[10..20, 20..25]"),
            ([has(0, 0..10), has(10, 10..20)], "[10..20, 20..25]"),
            ([has(0, 10..20), has(0, 10..20)], "[20..25]"),
            ([has(0, 20..25), has(0, 20..25)], "[]"),
            // The earlier run had other bounds.
            ([has(0, 7..14), has(0, 0..7)], "[7..14, 14..20, 20..25]"),
            ([has(0, 7..14), has(0, 7..14)], "[14..20, 20..25]"),
            // A TRUNCATE removed the first piece.
            ([has(10, 20..25), has(10, 20..25)], "[0..10, 10..20, 20..25]"),
            ([whole(), whole()], "[]"),
            ([whole(), None], "[0..10, 10..20, 20..25]"),
            ([whole(), has(10, 10..20)], "[20..25]"),
        ] {
            assert_eq!(format!("{:?}", pieces(&regions, &[10, 20, 25])), expected, "{regions:?}");
        }
        assert!(pieces(&[None], &[]).is_empty());
    }
}
