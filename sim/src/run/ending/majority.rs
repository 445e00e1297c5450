//! The ending `lose_majority`: nodes lose their disks in the middle of other work, while a survivor lags.
//!
//! All oracles follow the loss (`hub::losses`). This file demands in addition:
//!
//! * `ADMIN RECOVER` loses no entry that its preview does not announce.
//! * A view that may have lost rows cannot be read when the statement returns.
//! * A new column is empty, each region takes a write of an old session and of a new one, and each failed view can be refilled.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arrow::array::{Array, AsArray};
use arrow::datatypes::{Int64Type, UInt64Type};
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::frontend::Output;
use engine::meta::view::ViewState;
use engine::types::{LogId, NodeId, RegionId};
use futures::future::{join, join_all};
use madsim::time::sleep;

use super::statements::{kind_of, refill};
use super::{Finale, Ran};
use crate::oracle::{ClientOracle, Loss, Violation};
use crate::outcome::account::Skip;
use crate::run::clients::quoted;
use crate::run::deadline::Deadline;
use crate::run::inject::Lag;
use crate::run::steps::{Failed, failed};

const OPERATOR: &str = "ending";

/// The clients that work beside each other when the disks are lost.
const CLIENTS: usize = 3;

/// The most statements of one of them.
const STATEMENTS: usize = 4;

/// The timeout of those statements. Some are still being resent when the regions serve again.
const PATIENCE: Duration = Duration::from_secs(12);

/// The last entry of each survivor in a preview. None: the region loses all its rows.
type Preview = BTreeMap<String, Option<LogId>>;

/// What the clients share.
#[derive(Default)]
struct Traffic {
    is_over: Cell<bool>,
    /// Numbers the new tables, views, columns and indexes.
    names: Cell<usize>,
}

impl Finale {
    pub(super) async fn lose_majority(&self) -> Ran {
        let Some((laggard, lost)) = self.draw_survivors() else { return Ok(Err(Skip::NoSpareNode)) };
        let traffic = Traffic::default();
        traffic.names.set(100 * self.hub.state().table_names().len());

        // Without the early entries, no oracle could follow a loss.
        let may_lose = self.hub.state().knows_history();
        let lag = if may_lose { Lag::ALL[self.draw(Lag::ALL.len())] } else { Lag::AlwaysCurrent };
        self.injector.hold_back(laggard, lag, &lost).await;
        let clients = join_all((0..if may_lose { CLIENTS } else { 0 }).map(|client| self.work(client, &traffic)));
        let disaster = async {
            let longest_ms = if may_lose { [30, 300, 3_000, 8_000][self.draw(4)] } else { 0 };
            sleep(Duration::from_millis(if may_lose { self.draw(longest_ms) as u64 } else { 500 })).await;
            self.injector.lose_disks(&lost).await;
            traffic.is_over.set(true);
            self.recover(laggard, &lost).await
        };
        join(clients, disaster).await.1?;

        self.injector.calm();
        self.converge().await?;
        self.use_recovered(&traffic).await.map(Ok)
    }

    /// An intact node with a replica of meta, and the nodes that lose their disks. Damaged nodes are among those.
    fn draw_survivors(&self) -> Option<(NodeId, Vec<NodeId>)> {
        let mut nodes = self.nodes();
        let first = self.draw(nodes.len());
        nodes.rotate_left(first);
        let of_meta = self.hub.state().replicas_of(RegionId::META);
        let may_survive = |node: &NodeId| self.cluster.is_up(*node) && !self.has_corruption(*node);
        let has_meta = |node: &NodeId| of_meta.iter().any(|one| one.0 == *node && self.injector.is_whole(one));
        let laggard = nodes.iter().copied().find(|node| may_survive(node) && has_meta(node))?;

        nodes.retain(|node| *node != laggard);
        let spared = if self.draw(2) == 0 { 0 } else { self.draw(nodes.len()) };
        let spared = Vec::from_iter(nodes.iter().copied().filter(may_survive).take(spared));
        nodes.retain(|node| !spared.contains(node));
        (!nodes.is_empty()).then_some((laggard, nodes))
    }

    /// Sends statements until the disks are lost. Any answer is allowed, and the oracles check it.
    async fn work(&self, client: usize, traffic: &Traffic) {
        let client = format!("{OPERATOR}_{client}");
        for _ in 0..STATEMENTS {
            for sql in self.draw_change(traffic) {
                if traffic.is_over.get() || self.clients.execute(&client, &sql, PATIENCE).await.is_err() {
                    break;
                }
            }
        }
    }

    /// One change of the catalog or of rows, as its statements.
    fn draw_change(&self, traffic: &Traffic) -> Vec<String> {
        let new = format!("lost_{}", traffic.names.replace(traffic.names.get() + 1));
        let relations = self.relations();
        let Some(table) = relations.get(self.draw(relations.len() + 1)) else {
            let replicas = ["", ", replicas = 1"][self.draw(2)];
            return vec![
                format!("CREATE TABLE {new} (k INT PRIMARY KEY, n INT) WITH (regions = 2{replicas})"),
                format!("INSERT INTO {new} VALUES (1, 1), (2, 1), (3, 2), (4, 2)"),
            ];
        };
        let name = quoted(&table.name);
        let kind = kind_of(table);
        let last_column = table.schema.visible_columns().last().map(|column| quoted(&column.name)).unwrap_or_default();
        let one = match (self.draw(10), table.view.is_some()) {
            (0 | 1, _) => return Vec::from_iter(self.draw_move(table)),
            (2, _) => format!("ALTER {kind} {name} SET (replicas = {})", 1 + self.draw(self.nodes().len())),
            (3, _) => format!("CREATE MATERIALIZED VIEW {new} WITH (regions = 1) AS SELECT count(*) AS n FROM {name}"),
            (4, _) | (5 | 6, true) => {
                format!("DROP {kind} {name} CASCADE")
            }
            (7, true) => refill(table, ""),
            (_, true) => refill(table, "CONCURRENTLY "),
            (5, false) => format!("CREATE INDEX {new} ON {name} ({last_column})"),
            (6, false) => format!("TRUNCATE TABLE {name}"),
            (_, false) => {
                return vec![
                    format!("ALTER {kind} {name} ADD COLUMN {new} INT"),
                    format!("UPDATE {name} SET {new} = 7"),
                ];
            }
        };
        vec![one]
    }

    fn draw_move(&self, table: &TableDef) -> Option<String> {
        let region = &table.regions[self.draw(table.regions.len())];
        let taken = Vec::from_iter(region.replicas.values());
        let free = Vec::from_iter(self.nodes().into_iter().filter(|node| !taken.contains(&node)));
        let (from, to) = (taken[self.draw(taken.len())].0, free.get(self.draw(free.len()))?.0);
        let place = format!("REGION {} FROM NODE {from} TO NODE {to}", region.id.number());
        Some(format!("ADMIN MOVE REPLICA OF TABLE {} {place}", quoted(&table.name)))
    }

    /// Does what the manual tells an operator, and checks what is lost.
    async fn recover(&self, laggard: NodeId, lost: &[NodeId]) -> Result<(), Failed> {
        let nodes = self.nodes();
        let survives = |node: &NodeId| nodes.contains(node) && !lost.contains(node);
        let written = self.written_regions();
        let gone = self.cluster.ids().into_iter().filter(|node| !survives(node));
        let numbers = Vec::from_iter(gone.map(|node| node.0.to_string()));
        let recover = format!("ADMIN RECOVER WITHOUT NODES {}", numbers.join(", "));
        sleep(Duration::from_millis(self.draw(4_000) as u64)).await;

        self.hub.state().losses.begin_recovery(false);
        let previewed = self.regions_on(survives);
        let preview = preview(&self.insist(&format!("{recover} WITH EMPTY REGIONS")).await?);
        // A DROP that was in flight may erase a survivor that the preview has already listed.
        let mut dropped = &previewed - &self.regions_on(survives);
        dropped.retain(|region| self.hub.state().meta.regions().all(|def| def.id != *region));
        let accept = format!("{recover} ACCEPT DATA LOSS");
        match self.draw(4) {
            0 => drop(self.insist(&accept).await?),
            1 => {
                let power_loss = async {
                    let wait_ms = self.cluster.options().rpc_timeout_ms as usize * self.draw(3);
                    sleep(Duration::from_millis((wait_ms + self.draw(100)) as u64)).await;
                    self.injector.cycle_power(laggard).await;
                };
                let _ = join(self.clients.execute(OPERATOR, &accept, PATIENCE), power_loss).await;
            }
            _ => {}
        }
        self.insist(&format!("{recover} WITH EMPTY REGIONS ACCEPT DATA LOSS")).await?;

        let losses = self.hub.state().losses.take_accepted();
        self.note(if losses.is_empty() { "recovery without a loss" } else { "recovery with a loss" });
        // The preview does not know a table whose creation was in flight. Its empty regions have nothing to lose.
        let has_rows = |region: RegionId| region == RegionId::META || written.contains(&region);
        for loss in losses.iter().filter(|loss| has_rows(loss.region) && !dropped.contains(&loss.region)) {
            self.hub.check(|_| check_loss(loss, &preview));
        }
        self.check_doomed_views().await;
        Ok(())
    }

    /// The regions that have a replica on the disk of such a node.
    fn regions_on(&self, is_wanted: impl Fn(&NodeId) -> bool) -> BTreeSet<RegionId> {
        let replicas = &self.hub.state().model.replicas;
        replicas.copies().filter(|(_, copy)| is_wanted(&copy.node)).map(|(region, _)| region).collect()
    }

    /// The regions that have had a row.
    fn written_regions(&self) -> BTreeSet<RegionId> {
        let model = &self.hub.state().model;
        let regions = model.tables().flat_map(|table| &table.regions).map(|def| def.id);
        regions.filter(|region| model.region(*region).is_some_and(|rows| rows.sequence().0 > 0)).collect()
    }

    async fn check_doomed_views(&self) {
        for view in self.relations() {
            if !self.hub.state().model.is_doomed(view.id) {
                continue;
            }
            let answer =
                self.clients.execute(OPERATOR, &format!("SELECT * FROM {}", quoted(&view.name)), PATIENCE).await;
            // A resent REFILL may have replaced it.
            let is_same = self.hub.state().meta.table(&view.name).is_some_and(|now| now.id == view.id);
            if is_same && answer.is_ok() {
                let evidence = format!("view {} answers after the recovery", view.name);
                self.hub.fail(violation("a view is read after a recovery has lost its rows", evidence));
            }
        }
    }

    async fn use_recovered(&self, traffic: &Traffic) -> Result<(), Failed> {
        // Catalog ids give each view after those that it reads.
        let mut failed = self.hub.state().views();
        failed.retain(|(table, view)| matches!(view.state, ViewState::Failed(_)) && !table.is_hidden());
        for (view, _) in failed.iter().filter(|(_, view)| view.rate_limit.is_none()) {
            self.execute(&refill(view, "")).await?;
        }

        for table in self.tables().iter().filter(|table| table.schema.source().is_none()) {
            let (name, column) = (quoted(&table.name), format!("new_{}", traffic.names.get()));
            if !self.execute(&format!("ALTER TABLE {name} ADD COLUMN {column} INT")).await? {
                continue;
            }
            let Output::Rows { batches, .. } = self.insist(&format!("SELECT count({column}) FROM {name}")).await?
            else {
                continue;
            };
            let values: i64 = batches.iter().flat_map(|rows| rows.column(0).as_primitive::<Int64Type>().values()).sum();
            if values > 0 {
                let evidence = format!("the new column {column} of {} has {values} values", table.name);
                self.hub.fail(violation("a new column shows the values of a lost one", evidence));
            }
        }
        self.write().await?;
        self.write_as(&format!("{OPERATOR}_new_{}", traffic.names.get())).await
    }

    /// Sends the statement until it succeeds. Only the options of a scenario may refuse a query.
    async fn insist(&self, sql: &str) -> Result<Output, Failed> {
        let deadline = Deadline::start(&self.hub);
        loop {
            match self.clients.execute(OPERATOR, sql, deadline.attempt(self.timeout())).await {
                Ok(output) => return Ok(output),
                Err(engine::Error::Invalid { code: Invalid::QueryTooLarge, .. }) if sql.starts_with("SELECT") => {
                    return Ok(Output::Done);
                }
                Err(err) if deadline.is_over() => return Err(failed(&err, format!("{sql}: {err}"))),
                Err(_) => deadline.pause(Duration::from_millis(200)).await,
            }
        }
    }
}

fn preview(output: &Output) -> Preview {
    let Output::Rows { batches, .. } = output else { return Preview::new() };
    let mut preview = Preview::new();
    for rows in batches {
        let column = |name| rows.column_by_name(name).expect("the manual names the columns");
        let [terms, indexes] = ["last_term", "last_index"].map(|name| column(name).as_primitive::<UInt64Type>());
        for (at, region) in column("region").as_string::<i32>().iter().enumerate() {
            let last = terms.is_valid(at).then(|| LogId { term: terms.value(at), index: indexes.value(at) });
            preview.insert(region.unwrap_or_default().to_string(), last);
        }
    }
    preview
}

fn check_loss(loss: &Loss, preview: &Preview) -> Result<(), Violation> {
    let lost = format!("region {} has lost its entries from {} on", loss.region, loss.first);
    let announced = match preview.get(&loss.region.to_string()) {
        Some(last) if *last < Some(loss.first) => return Ok(()),
        Some(last) => format!("only the entries after {}", crate::oracle::or_nothing(*last)),
        None => "no loss".to_string(),
    };
    Err(violation("a recovery loses more than its preview says", format!("{lost}; the preview announced {announced}")))
}

fn violation(signature: &str, evidence: String) -> Violation {
    Violation { oracle: ClientOracle::NAME, signature: signature.to_string(), evidence: vec![evidence], item: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_must_be_announced() {
        let loss = Loss { region: RegionId::META, first: LogId { term: 3, index: 8 }, holders: Vec::new() };
        let check = |last: Option<Option<(u64, u64)>>| {
            let row = last.map(|last| ("meta".to_string(), last.map(|(term, index)| LogId { term, index })));
            check_loss(&loss, &row.into_iter().collect()).map_err(|found| found.signature)
        };
        for announced in [None, Some((3, 7)), Some((2, 10))] {
            assert_eq!(check(Some(announced)), Ok(()));
        }
        for silent in [None, Some(Some((3, 8)))] {
            assert_eq!(check(silent).unwrap_err(), "a recovery loses more than its preview says");
        }
    }
}
