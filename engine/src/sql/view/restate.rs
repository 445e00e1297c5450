//! The text that gives a view's rows over the tables as they are now.
//!
//! A view is planned over the columns that its tables had at CREATE. After an ALTER TABLE, the same text may mean
//! something else: `*` and NATURAL JOIN take more columns, and a name becomes ambiguous or hides an alias. Each such
//! table is then replaced by a subquery with its former columns.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Ident, Query, TableAlias, TableFactor, VisitorMut};

use super::plan::{read, take_apart};
use super::version::meaning_of_stage;
use crate::catalog::{LegDef, TableDef, ViewDef};
use crate::error::Result;
use crate::sql::parser::text_of_query;
use crate::sql::visit::{WithScopes, folded_name, visit_mut};
use crate::sql::{Budget, quote_name, shown_columns};
use crate::types::{Column, Schema};

/// `table` for showing its statement. If it is a view, that statement creates the same view over `catalog`.
pub fn restated(table: &TableDef, catalog: &[TableDef]) -> Result<TableDef> {
    let mut table = table.clone();
    if let Some(view) = &mut table.view
        && let Some(sql) = other_text(view, catalog)?
    {
        view.sql = sql;
    }
    Ok(table)
}

/// None: the stored text has kept its meaning.
fn other_text(view: &ViewDef, catalog: &[TableDef]) -> Result<Option<String>> {
    let scans = view.scans();
    let then: BTreeMap<&str, &Schema> = scans.iter().map(|leg| (leg.name.as_str(), &leg.schema)).collect();
    let mut now = then.clone();
    let mut subqueries = BTreeMap::new();
    for leg in &scans {
        if let Some(table) = catalog.iter().find(|table| table.id == leg.feeder)
            && table.schema.columns() != leg.schema.columns()
        {
            now.insert(&leg.name, &table.schema);
            subqueries.insert(leg.name.clone(), former_columns(leg, &table.schema)?);
        }
    }
    if subqueries.is_empty() {
        return Ok(None);
    }

    let mut query = read(&view.sql)?;
    // The order of the joins does not change the meaning, and every view can be planned in the written one.
    let version = view.version.in_written_order();
    let meaning = |schemas| {
        let stages = take_apart(&query, schemas, version, &Budget::default()).ok()?;
        Some(Vec::from_iter(stages.planned.iter().map(|(stage, _)| meaning_of_stage(stage))))
    };
    if meaning(&then) == meaning(&now) {
        return Ok(None);
    }
    visit_mut(&mut *query, &mut Replacer { subqueries, scopes: WithScopes::default() });
    text_of_query(&query).map(Some)
}

fn former_columns(leg: &LegDef, now: &Schema) -> Result<Box<Query>> {
    let item = |column: &Column| match now.column(&column.name) {
        Some((_, same)) if same.column_type == column.column_type => quote_name(&column.name),
        // Meta lets a column change only if no view uses its values.
        _ => format!("CAST(NULL AS {}) AS {}", column.column_type, quote_name(&column.name)),
    };
    let items: Vec<String> = shown_columns(&leg.schema).map(item).collect();
    read(&format!("SELECT {} FROM {}", items.join(", "), quote_name(&leg.name)))
}

struct Replacer {
    subqueries: BTreeMap<String, Box<Query>>,
    scopes: WithScopes,
}

impl VisitorMut for Replacer {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.scopes.enter(query);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.leave();
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let TableFactor::Table { name, alias, .. } = factor else { return ControlFlow::Continue(()) };
        let table = folded_name(name);
        let is_hidden = self.scopes.hides(&table);
        let written: Option<&Ident> = name.0.last().and_then(|part| part.as_ident());
        if !is_hidden && let Some((subquery, name)) = self.subqueries.get(&table).zip(written) {
            let own = TableAlias { explicit: true, name: name.clone(), columns: Vec::new(), at: None };
            *factor = TableFactor::Derived {
                lateral: false,
                subquery: subquery.clone(),
                alias: alias.take().or(Some(own)),
                sample: None,
            };
        }
        ControlFlow::Continue(())
    }
}
