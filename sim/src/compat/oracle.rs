//! The released checks of single writes. A run checks each statement in `oracle::statements` and `oracle::ledger`.

use engine::types::{Key, MergeMode, RegionId, TableId};

use crate::oracle::clients::{NAME, about_key, same};
use crate::oracle::evidence::{key_text, row_text, schema_of};
use crate::oracle::model::{Model, Row, agree};
use crate::oracle::{ClientOracle, Violation, fail};
use crate::text::counted;

impl ClientOracle {
    /// A statement reported `rows` written rows. All clients together `committed` this many while it ran.
    pub fn counted(&mut self, sql: &str, rows: u64, committed: u64) -> Result<(), Violation> {
        if rows <= committed {
            return self.checks.report(NAME, Ok(()));
        }
        let evidence = vec![format!("{rows} rows acknowledged, {committed} committed since it began"), sql.to_string()];
        self.checks.report(NAME, fail(NAME, "an acknowledged statement did not write its rows", evidence))
    }

    /// A write of `row` was sent, whatever came of it.
    pub fn sent(&mut self, region: RegionId, key: &Key, row: Option<&Row>) {
        let Some(row) = row else { return };
        let rows = self.sent.entry((region, key.clone())).or_insert_with(|| Vec::with_capacity(1));
        match rows.iter_mut().find(|(known, _)| known == row) {
            Some((_, times)) => *times += 1,
            None => rows.push((row.clone(), 1)),
        }
    }

    /// Checks that no row was applied more often than it was sent. A late copy would undo a newer write.
    pub fn judge_sent(&mut self, model: &Model, region: RegionId, key: &Key, mode: MergeMode) -> Result<(), Violation> {
        let checked = self.check_sent(model, region, key, mode);
        self.checks.report(NAME, checked)
    }

    fn check_sent(&self, model: &Model, region: RegionId, key: &Key, mode: MergeMode) -> Result<(), Violation> {
        let Some(rows) = self.sent.get(&(region, key.clone())) else { return Ok(()) };
        let history: Vec<Option<&Row>> =
            model.region(region).into_iter().flat_map(|region| region.history(key)).map(|(_, row)| row).collect();
        for (row, times) in rows {
            let is_it = |at: usize| history[at].is_some_and(|version| agree(version, row));
            let came = |at: &usize| is_it(*at) && (mode == MergeMode::Append || *at == 0 || !is_it(at - 1));
            let found = (0..history.len()).filter(came).count();
            if found > *times {
                let sent = counted(*times as u64, "time");
                let row = row_text(schema_of(model, region), row);
                let evidence = about_key(model, region, key, [format!("sent {sent}, applied {found} times: {row}")]);
                return fail(NAME, "a write was applied again", evidence);
            }
        }
        Ok(())
    }

    /// A write was refused as not applied. A refused delete is ignored, because all tombstones look alike.
    pub fn refused(&mut self, table: TableId, key: &Key, row: Option<&Row>) {
        self.refused.extend(row.map(|row| (table, key.clone(), row.clone())));
    }

    /// Checks that no refused row is in a log. It is called however the run ends.
    pub fn judge_refused(&mut self, model: &Model) -> Result<(), Violation> {
        for (table, key, row) in &self.refused {
            // The region of a key that was never written is unknown, so all are searched.
            let is_in_log = model.histories(*table, key).any(|(_, version)| same(version, Some(row)));
            if is_in_log && !self.has_another_sender(*table, key, row) {
                let known = model.table(*table);
                let name = known.map_or(table.to_string(), |one| one.name.clone());
                let schema = known.map(|one| &one.schema);
                let refused = format!("refused, but in the log: {}", row_text(schema, row));
                let evidence = vec![format!("table {name}, key {}", key_text(schema, key)), refused];
                return self.checks.report(NAME, fail(NAME, "a refused write was applied", evidence));
            }
            self.checks.held(NAME);
        }
        Ok(())
    }

    /// Whether a statement that was not refused sent the same row. An update can draw the value that its row was
    /// inserted with.
    fn has_another_sender(&self, table: TableId, key: &Key, row: &Row) -> bool {
        let of_key = self.sent.iter().filter(|((region, known), _)| region.table() == table && known == key);
        let rows = of_key.flat_map(|(_, rows)| rows);
        let sent: usize = rows.filter(|(known, _)| known == row).map(|(_, times)| *times).sum();
        sent > self.refused.iter().filter(|(of, at, known)| *of == table && at == key && known == row).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_row_is_excused_only_by_a_statement_that_was_not_refused() {
        let (region, key, row) = (RegionId::META, Key(vec![1].into()), Row::default());
        let mut oracle = ClientOracle::default();
        oracle.sent(region, &key, Some(&row));
        oracle.refused.push((region.table(), key.clone(), row.clone()));
        assert!(!oracle.has_another_sender(region.table(), &key, &row));
        oracle.sent(region, &key, Some(&row));
        assert!(oracle.has_another_sender(region.table(), &key, &row));
    }
}
