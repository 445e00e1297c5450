//! The rows of `ADMIN RECOVER` without `ACCEPT DATA LOSS`: one for each region that may lose something.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, UInt64Array};

use super::survey::Survey;
use crate::catalog::{Fate, Findings, TableDef};
use crate::error::Result;
use crate::frontend::Output;
use crate::frontend::system::{batch, texts};
use crate::protocol::inventory::OpenReplica;
use crate::types::{LogId, RegionId};

struct Row<'a> {
    table: &'a str,
    survivor: Option<&'a OpenReplica>,
    /// The last entry that is sure to stay.
    kept: Option<LogId>,
    may_lose: String,
}

pub(super) fn rows(survey: &Survey, findings: &Findings, tables: &[TableDef]) -> Result<Output> {
    let mut rows = BTreeMap::new();
    if let Some(meta) = survey.best(RegionId::META).filter(|_| findings.is_of_meta()) {
        // The survivor gives up the doubtful end of its log, which it has not applied.
        let kept = meta.status.applied.unwrap_or_default();
        let may_lose = format!("changes of the catalog after entry {kept}");
        rows.insert(RegionId::META, Row { table: "meta", survivor: Some(meta), kept: Some(kept), may_lose });
    }

    // The tables of the catalog, and those that only the regions know.
    let unknown = findings.traces.tables.values().filter(|found| tables.iter().all(|known| known.id != found.id));
    for table in tables.iter().chain(unknown) {
        let is_taken = !findings.is_of_meta() && tables.iter().any(|known| known.name == table.name);
        let is_dropped = table.regions.is_empty() && (is_taken || !findings.can_adopt(table));
        for number in 0..table.partition.regions() {
            let region = RegionId::new(table.id, number as u32);
            let survivor = survey.best(region);
            let may_lose = match (survey.fate(region, table.regions.get(number as usize)), survivor) {
                _ if is_dropped => "all rows: meta may have lost the statement that created it".to_string(),
                (Fate::Intact, _) => continue,
                (_, Some(OpenReplica { last: Some(last), .. })) => {
                    format!("writes after entry {last}; its views need a REFILL")
                }
                _ if table.view.is_some() => {
                    "all rows: no open replica survives, and the view needs a REFILL".to_string()
                }
                _ if findings.starts_empty => {
                    "all rows: no open replica survives, and the region starts empty".to_string()
                }
                _ => "all rows: no open replica survives, and the region stays unavailable".to_string(),
            };
            let survivor = if is_dropped { None } else { survivor };
            let kept = survivor.and_then(|one| one.last);
            rows.insert(region, Row { table: &table.name, survivor, kept, may_lose });
        }
    }

    let numbers =
        |of: fn(&Row<'_>) -> Option<u64>| -> ArrayRef { Arc::new(UInt64Array::from_iter(rows.values().map(of))) };
    let (schema, rows) = batch(vec![
        ("region", false, texts(rows.keys().map(|region| Some(region.to_string())))),
        ("table_name", true, texts(rows.values().map(|row| Some(row.table.to_string())))),
        ("survivor_node", true, numbers(|row| Some(row.survivor?.status.node.0))),
        ("may_lose", false, texts(rows.values().map(|row| Some(row.may_lose.clone())))),
        ("last_term", true, numbers(|row| Some(row.kept?.term))),
        ("last_index", true, numbers(|row| Some(row.kept?.index))),
    ])?;
    Ok(Output::Rows { schema, batches: vec![rows] })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use arrow::array::AsArray;
    use arrow::datatypes::UInt64Type;

    use super::*;
    use crate::protocol::inventory::Inventory;
    use crate::protocol::region::ReplicaStatus;
    use crate::types::{NodeId, ReplicaId};

    #[test]
    fn meta_may_lose_the_entries_that_its_survivor_has_not_applied() {
        let entry = |index| Some(LogId { term: 6, index });
        let voters = vec![[1, 2, 3].map(ReplicaId).into()];
        let (region, replica) = (RegionId::META, ReplicaId(2));
        let status = ReplicaStatus { region, replica, voters, applied: entry(52), ..ReplicaStatus::default() };
        let inventory = Inventory { open: vec![OpenReplica { status, last: entry(55) }], ..Inventory::default() };
        let survey = Survey::new([(NodeId(2), inventory)].into(), &BTreeSet::new());

        let Ok(Output::Rows { batches, .. }) = rows(&survey, &survey.findings(&[], false), &[]) else {
            panic!("a preview has rows");
        };
        assert_eq!(batches[0]["last_index"].as_primitive::<UInt64Type>().value(0), 52);
    }
}
