//! The rows that a reader of a sink's topic expects: those of the feeder.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::{LegDef, columns};
use engine::types::{MergeMode, RegionId, Sequence, Value};

use super::decode::as_sent;
use super::sink::{Key, Sink};
use crate::facts::Model;

/// The feeder's rows at one moment.
pub(super) struct Expected {
    /// The sink's sequence then. A reader may also get a later value.
    pub sequence: Sequence,
    pub rows: BTreeMap<Key, Vec<Vec<Value>>>,
}

impl Sink {
    pub(crate) fn feeder(&self) -> &LegDef {
        &self.table.view.as_ref().expect("a sink is a view").legs[0]
    }

    /// Whether its feeder can have only one row for each key.
    pub(crate) fn has_unique_key(&self) -> bool {
        let schema = &self.feeder().schema;
        let mut names = schema.key().into_iter().map(|at| &schema.columns()[at].name);
        schema.options().merge_mode != MergeMode::Append
            && names.all(|name| self.def.key.contains(name) || name == columns::PART || name == columns::VALUE)
    }

    /// A key that had several rows and still has them, unless the sink has accepted that `since` then.
    pub(crate) fn hidden_rows(&self, model: &Model, then: &Expected, since: Duration) -> Option<String> {
        if self.accepts_duplicates_until >= Some(since) {
            return None;
        }
        let (key, rows) = then.rows.iter().find(|(_, rows)| rows.len() > 1)?;
        let now = self.expected(model, self.sequence(), &BTreeMap::new())?;
        (now.rows.get(key) == Some(rows))
            .then(|| format!("a reader gets 1 of the {} rows of {}", rows.len(), self.key_text(key)))
    }

    /// The rows at `cut`, or the newest ones of a region that it lacks. None: an ALTER has converted them since.
    pub(crate) fn expected(
        &self,
        model: &Model,
        sequence: Sequence,
        cut: &BTreeMap<RegionId, Sequence>,
    ) -> Option<Expected> {
        let LegDef { feeder, schema, .. } = self.feeder();
        let id = |name: &str| schema.column(name).map(|(_, column)| column.id);
        let (part, key) = (id(columns::PART), Vec::from_iter(self.def.key.iter().filter_map(|name| id(name))));
        let mut rows: BTreeMap<Key, Vec<_>> = BTreeMap::new();
        let table = model.table(*feeder)?;
        for region in table.regions.iter().filter_map(|def| model.region(def.id)) {
            let now = region.newest().unwrap_or(schema).columns();
            if !schema
                .columns()
                .iter()
                .all(|was| now.iter().any(|is| (is.id, is.column_type) == (was.id, was.column_type)))
            {
                return None;
            }
        }
        // A cut from before a split lacks the sibling.
        let is_later = |region: RegionId| !cut.is_empty() && model.birth(region).is_some();
        let lacking = |region: RegionId| if is_later(region) { Sequence(0) } else { model.sequence(region) };
        model.each_row(table, &|region| cut.get(&region).copied().unwrap_or_else(|| lacking(region)), &mut |_, row| {
            if part.is_none_or(|part| row[&part] == Value::UInt(0)) {
                let cells = schema.visible_columns().map(|column| as_sent(&row[&column.id])).collect();
                rows.entry(key.iter().map(|id| as_key(&row[id])).collect()).or_default().push(cells);
            }
        });
        Some(Expected { sequence, rows })
    }
}

/// -0.0 and 0.0 are one key.
fn as_key(cell: &Value) -> Value {
    if let Value::Float(number) = cell { as_sent(&Value::Float(number + 0.0)) } else { cell.clone() }
}
