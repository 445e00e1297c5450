//! The catalog as the statements that create it again.

use std::cmp::Reverse;

use engine::access::{User, Users};
use engine::catalog::{TableDef, columns};
use engine::sql::{self, CreateSink, create_index_statements, create_statement, quote_name};
use engine::types::{Schema, TableId};

use super::manifest::{Definition, Index, Placed};

/// What decides whether a table has the default number of replicas.
pub struct Cluster {
    pub nodes: usize,
    /// These have the default, even if they have not grown to it yet.
    pub following: Vec<TableId>,
}

/// A table or view.
pub fn relation(table: &TableDef, cluster: &Cluster) -> Definition {
    let replicas = table.regions.first().map(|region| region.replicas.len());
    let placed = |replicas| Placed { replicas, statement: create_statement(table, Some(replicas)) };
    Definition {
        name: table.name.clone(),
        statement: create_statement(table, None),
        placed: replicas
            .filter(|replicas| *replicas != cluster.nodes.min(3) && !cluster.following.contains(&table.id))
            .map(placed),
        plan_version: table.view.as_ref().map(|view| view.version.0),
    }
}

/// The views of `catalog`, each after those that it reads.
pub fn views(catalog: &[TableDef], cluster: &Cluster) -> engine::Result<Vec<Definition>> {
    let mut views: Vec<&TableDef> =
        catalog.iter().filter(|table| table.view.is_some() && table.schema.sink().is_none()).collect();
    views.sort_by_key(|view| view.id);
    views.into_iter().map(|view| Ok(relation(&sql::restated(view, catalog)?, cluster))).collect()
}

/// The sinks of `catalog`. They start paused, or a trial restore would write to the live topics.
pub fn sinks(catalog: &[TableDef], cluster: &Cluster) -> Vec<Definition> {
    let paused = |table: &TableDef| {
        let sink = CreateSink::of(table)?.with("paused", true);
        let mut definition = Definition { statement: sink.to_string(), ..relation(table, cluster) };
        if let Some(placed) = &mut definition.placed {
            placed.statement = sink.with("replicas", placed.replicas).to_string();
        }
        Some(definition)
    };
    let mut tables: Vec<&TableDef> = catalog.iter().collect();
    tables.sort_by_key(|table| table.id);
    tables.into_iter().filter_map(paused).collect()
}

/// The names of the columns that users see.
pub fn visible(schema: &Schema) -> impl Iterator<Item = &str> {
    schema.columns().iter().map(|column| column.name.as_str()).filter(|name| !columns::is_hidden(name))
}

pub fn indexes(table: &TableDef) -> impl Iterator<Item = Index> {
    let indexes = table.schema.indexes().iter().zip(create_index_statements(table));
    indexes.map(|(index, statement)| Index { name: index.name.clone(), table: table.name.clone(), statement })
}

/// The first user of a cluster must be an admin, so admins come first.
pub fn users(users: &Users) -> Vec<Definition> {
    let mut users: Vec<&User> = users.iter().collect();
    users.sort_by_key(|user| Reverse(user.role));
    let definition = |user: &User| {
        let password = user.verifier.as_ref().map(|verifier| format!(" PASSWORD '{}'", verifier.reveal()));
        let (name, password) = (quote_name(&user.name), password.unwrap_or_default());
        Definition {
            name: user.name.clone(),
            statement: format!("CREATE USER {name}{password} ROLE {}", user.role),
            placed: None,
            plan_version: None,
        }
    };
    users.into_iter().map(definition).collect()
}
