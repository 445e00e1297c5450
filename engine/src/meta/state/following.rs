//! The tables and views that *follow the cluster*: they were created on fewer than three nodes without the option
//! `replicas`, so they grow to three replicas with the third node.
//!
//! They are known by name, so a view keeps following through a refill or a replacement.
//!
//! An entry of format 20 must replay as it did then. So the set begins with [`Reshape::Follow`], which the leader logs
//! before the first statement for which the set matters. In a small cluster, that entry adopts each table whose count
//! was not set by ALTER.
//!
//! [`Reshape::Follow`]: crate::meta::command::Reshape::Follow

use std::collections::BTreeSet;

use super::MetaState;
use super::shape::USUAL_REPLICAS;
use crate::catalog::{ClusterChange, CreateTable, TableDef};
use crate::meta::procedure::Procedure;
use crate::protocol::meta::MetaRequest;
use crate::types::{RegionId, TableId};

impl MetaState {
    /// Whether the table grows with the cluster. Meta does.
    pub fn follows_cluster(&self, table: TableId) -> bool {
        let is_listed =
            |names: &BTreeSet<String>| self.table_by_id(table).is_some_and(|def| names.contains(def.public_name()));
        table == RegionId::META.table() || self.following.as_ref().is_some_and(is_listed)
    }

    pub(in crate::meta) fn has_following_tables(&self) -> bool {
        self.following.as_ref().is_some_and(|names| !names.is_empty())
    }

    /// Whether the set must begin before `request`, which changes the cluster's size or names a count.
    pub(in crate::meta) fn must_begin_following(&self, request: &MetaRequest) -> bool {
        let matters = match request {
            MetaRequest::ChangeCluster { change: ClusterChange::RemoveNode(_), .. } => true,
            MetaRequest::ChangeCluster {
                change: ClusterChange::KeepNode(_) | ClusterChange::AddSuccessor { .. },
                ..
            }
            | MetaRequest::CreateTable { table: CreateTable { replicas: Some(_), .. }, .. }
            | MetaRequest::Join { .. } => self.is_small(),
            _ => false,
        };
        matters && self.following.is_none()
    }

    pub(super) fn begin_following(&mut self) {
        if self.following.is_none() {
            let follows = |table: &&TableDef| self.is_small() && !self.shape.replicas.contains_key(&table.id);
            let tables = self.tables().chain(self.coming_tables()).filter(follows);
            self.following = Some(tables.map(|table| table.public_name().to_string()).collect());
        }
    }

    /// Notes a table that is about to be created.
    pub(super) fn follow_by_default(&mut self, table: &CreateTable) {
        if table.replicas.is_none()
            && self.is_small()
            && let Some(names) = &mut self.following
        {
            names.insert(table.name.clone());
        }
    }

    pub(super) fn stop_following(&mut self, name: &str) {
        if let Some(names) = &mut self.following {
            names.remove(name);
        }
    }

    /// Forgets the names that no table has or is about to get.
    pub(super) fn settle_following(&mut self) {
        let Some(mut names) = self.following.take() else { return };
        names.retain(|name| self.names.contains_key(name) || self.coming_tables().any(|def| def.public_name() == name));
        self.following = Some(names);
    }

    fn coming_tables(&self) -> impl Iterator<Item = &TableDef> {
        self.procedures().filter(|procedure| procedure.state.is_creating()).map(Procedure::whole)
    }

    fn is_small(&self) -> bool {
        self.active_nodes().count() < USUAL_REPLICAS
    }
}
