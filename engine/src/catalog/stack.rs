//! A view whose query has several joins, aggregates or top-Ns is a *stack* of views, one *stage* for each.
//!
//! The last stage is the user's view. The others are hidden views, and each is read by one leg of a later stage. Every
//! stage stores the whole query and the whole stack. So any stage can be planned alone, and meta can
//! create each stage from the one before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{CreateTable, LegDef, PartitionRule, TableDef, ViewDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::types::{Schema, TableId};

/// The stages of a view, each after those that it reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stack(pub Vec<Stage>);

/// Which stage of which stack a view is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StackPlace {
    pub(super) stack: Arc<Stack>,
    /// Counts from 0.
    pub(super) number: usize,
}

/// What differs between the stages of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stage {
    pub name: String,
    pub schema: Schema,
    pub partition: PartitionRule,
    /// A leg that reads a stage has only its name. Meta adds the id when it creates the reader.
    pub legs: Vec<LegDef>,
}

/// The name of a hidden stage of `view`. `number` counts from 0.
pub(crate) fn stage_name(view: &str, number: usize) -> String {
    format!("__{view}_{}", number + 1)
}

/// The view that a name from [`stage_name`] belongs to.
fn owner(name: &str) -> Option<&str> {
    Some(name.strip_prefix("__")?.rsplit_once('_')?.0)
}

/// The views of `catalog` that are being filled to replace another one, and their stages.
///
/// A successor has the name of the view that serves. That view is the last stage of its stack, so all greater ids under
/// its name belong to the successor.
pub fn successors<'a>(catalog: impl IntoIterator<Item = &'a TableDef>) -> BTreeSet<TableId> {
    let by_id: BTreeMap<TableId, &TableDef> = catalog.into_iter().map(|table| (table.id, table)).collect();
    let mut served = BTreeSet::new();
    let mut successors = BTreeSet::new();
    for (id, table) in by_id {
        if served.contains(table.public_name()) {
            successors.insert(id);
        }
        served.insert(table.name.as_str());
    }
    successors
}

impl Stack {
    /// The stage that is the user's view, with its place. A query of one stage has none.
    pub(crate) fn into_last(mut self) -> (Stage, Option<StackPlace>) {
        let number = self.0.len() - 1;
        if number == 0 {
            return (self.0.remove(0), None);
        }
        (self.0[number].clone(), Some(StackPlace { stack: Arc::new(self), number }))
    }
}

impl ViewDef {
    /// The number of the view's stage, from 0. None: its query needs only one.
    pub fn stage_number(&self) -> Option<usize> {
        self.stage.as_ref().map(|place| place.number)
    }

    /// The scans of all stages, from left to right. They differ from the legs only in a stack.
    pub fn scans(&self) -> Vec<LegDef> {
        self.stack().map_or_else(|| self.legs.clone(), |stack| scans(&stack.0))
    }

    /// The most regions that one of its stages is hashed into. None: it has only one stage, or none is hashed.
    pub(crate) fn stage_regions(&self) -> Option<u32> {
        let hashed = |stage: &Stage| match stage.partition {
            PartitionRule::Hash { regions, .. } => Some(regions),
            PartitionRule::Expressions { .. } => None,
        };
        self.stack()?.0.iter().filter_map(hashed).max()
    }

    fn stack(&self) -> Option<&Stack> {
        self.stage.as_ref().map(|place| place.stack.as_ref())
    }
}

/// The scans of the last of `stages`.
fn scans(stages: &[Stage]) -> Vec<LegDef> {
    let Some((last, earlier)) = stages.split_last() else { return Vec::new() };
    let expanded = |leg: &LegDef| match earlier.iter().position(|stage| stage.name == leg.name) {
        Some(at) => scans(&earlier[..=at]),
        None => vec![leg.clone()],
    };
    last.legs.iter().flat_map(expanded).collect()
}

impl LegDef {
    /// Whether the feeder is a hidden stage of the same view.
    pub fn reads_stage(&self) -> bool {
        owner(&self.name).is_some()
    }
}

impl TableDef {
    /// The name that users know it by. For a hidden stage, that is the name of its view.
    pub fn public_name(&self) -> &str {
        owner(&self.name).filter(|_| self.view.is_some()).unwrap_or(&self.name)
    }

    /// Whether this can be `view` or a stage of it.
    ///
    /// A view and its successor share a name, so a stage of the older one matches both. Try them in the order of their
    /// ids.
    pub(crate) fn is_stage_of(&self, view: &TableDef) -> bool {
        self.public_name() == view.name && self.id <= view.id
    }

    /// Whether this is a hidden stage of a view.
    pub fn is_hidden(&self) -> bool {
        self.public_name() != self.name
    }
}

impl CreateTable {
    /// The same view, with its rows and those of its stages hashed into `count` regions.
    pub(crate) fn with_regions(mut self, count: u32) -> Result<CreateTable> {
        let resize = |rule: &mut PartitionRule| match rule {
            PartitionRule::Hash { columns, .. } if *columns == [columns::PART] && count > 1 => {
                Err("its query has one group")
            }
            PartitionRule::Hash { regions, .. } => {
                *regions = count;
                Ok(())
            }
            PartitionRule::Expressions { .. } => Err("PARTITION ON COLUMNS defines its regions"),
        };
        let resized = resize(&mut self.partition);
        if let Some(view) = &mut self.view
            && let Some(place) = &mut view.stage
        {
            // A stage with one group keeps its one region.
            let stack = Arc::make_mut(&mut place.stack);
            stack.0.iter_mut().for_each(|stage| _ = resize(&mut stage.partition));
            place.number = stack.0.len() - 1;
        }

        let has_spread = matches!(self.partition, PartitionRule::Hash { .. })
            && self.view.as_ref().and_then(|view| view.stage_regions()) == Some(count);
        match resized {
            Err(why) if !has_spread => {
                let message = format!("view {} cannot have regions = {count}: {why}", self.name);
                Err(Error::invalid(Invalid::PartitionRule, message))
            }
            _ => Ok(self),
        }
    }

    /// The same view with the indexes of `old`, the view whose place it takes.
    pub(crate) fn with_indexes_of(mut self, old: &TableDef) -> CreateTable {
        if old.schema.version == 1 && old.schema.indexes().is_empty() {
            return self;
        }
        let changes = self.schema.changes_to_indexes_of(&old.schema);
        self.schema = self.schema.altered(&changes).expect("the changes fit the schema");
        self.schema.version = 1;

        // Meta creates the last stage from the stack of the stage before it.
        if let Some(place) = self.view.as_mut().and_then(|view| view.stage.as_mut())
            && let Some(last) = Arc::make_mut(&mut place.stack).0.last_mut()
        {
            last.schema = self.schema.clone();
        }
        self
    }

    /// The request for another stage of the same stack, if there is such a stage.
    pub(crate) fn stage(&self, number: usize) -> Option<CreateTable> {
        let view = self.view.as_deref()?;
        let stack = view.stage.as_ref()?.stack.clone();
        let Stage { name, schema, partition, legs } = stack.0.get(number)?.clone();
        let view = Some(Box::new(ViewDef { stage: Some(StackPlace { stack, number }), legs, ..view.clone() }));
        Some(CreateTable { name, schema, partition, view, replicas: self.replicas, if_not_exists: false })
    }
}
