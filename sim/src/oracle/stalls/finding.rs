//! A stall that has exceeded its bound, and its words in a report.

use std::time::Duration;

use engine::sql::redact;
use engine::types::{RegionId, ReplicaId, TableId};

use super::health::Excuse;
use super::statements::{Sent, Statement};
use super::upkeep::Upkeep;
use super::work::{Scene, Work};
use crate::facts::leaders::Election;
use crate::oracle::{LIVENESS, Violation};
use crate::outcome::overrun::Overrun;
use crate::text::in_seconds;

/// The most characters of a statement in a report.
const SHOWN: usize = 80;

pub(crate) struct Finding {
    pub(super) work: Work,
    /// The work, in words.
    pub name: String,
    /// The last step before the stall, and the stall's end or its report.
    pub since: Duration,
    pub until: Duration,
    /// Whether it consists of several waits with steps between them.
    pub(super) has_crept: bool,
    /// The part of that time that nothing explains.
    pub(super) stalled: Duration,
    pub(super) bound: Duration,
    /// The last election before the stall, in the regions that the work needs.
    pub(super) election: Option<(RegionId, Election)>,
    pub(super) end: End,
}

/// What has ended a stall.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The work has made a step, or is no longer owed.
    Resumed(Option<Excuse>),
    Refusal,
    /// Nothing: the work still stands.
    Open,
}

impl Finding {
    pub(crate) fn overrun(&self) -> Overrun {
        Overrun::of_time(&format!("the idle time of {}", self.subject()), self.stalled, self.bound)
    }

    /// Its first line says which work has stood still.
    pub(crate) fn violation(&self) -> Violation {
        let [since, until, stalled, bound] = [self.since, self.until, self.stalled, self.bound].map(in_seconds);
        let election = match self.election {
            Some((region, Election { node, term, at, .. })) => {
                format!(
                    "the last leader change before the stall: {node} won term {term} of {region} at {}",
                    in_seconds(at)
                )
            }
            None => "no leader had changed before the stall".to_string(),
        };
        let end = match self.end {
            End::Resumed(Some(excuse)) => format!("the stall ended at {until}, after {excuse}"),
            End::Resumed(None) => format!("the stall ended by itself at {until}"),
            End::Refusal => format!("the stall ended at {until}, when the client got an error"),
            End::Open => format!("nothing had ended the stall at {until}"),
        };
        let evidence = vec![
            format!("{} has stood still{} since {since}", self.name, if self.has_crept { " repeatedly" } else { "" }),
            election,
            end,
            format!("it has idled for {stalled} while all that it needs was well; the bound is {bound}"),
            "the bound is twice the sum of rpc_timeout_ms and retry_max_ms".to_string(),
        ];
        Violation { oracle: LIVENESS, signature: format!("{} idles", self.subject()), evidence, item: None }
    }

    fn subject(&self) -> &'static str {
        match self.work {
            Work::Upkeep(Upkeep::Election(_)) => "an election",
            Work::Upkeep(Upkeep::Opening(_) | Upkeep::CatchUp(_)) => "a replica",
            Work::Upkeep(Upkeep::Repair(_)) => "a repair",
            Work::Upkeep(Upkeep::Placement(_) | Upkeep::Move(_)) => "a move",
            Work::Upkeep(Upkeep::Switch(_)) => "a view's switch",
            Work::Backlog(_) | Work::Round(..) | Work::Indexes(_) | Work::Ready(..) | Work::Split(_) => "a fill",
            Work::Follow(..) => "a ready view",
            Work::Source(..) => "a source",
            Work::Sink(_) => "a sink",
            Work::Statement(_) => "a statement",
        }
    }
}

/// `statement` is the work itself, if that is one.
pub(super) fn name_of(scene: Scene<'_>, work: Work, statement: Option<&Statement>) -> String {
    let name = |id: TableId| scene.model.table(id).map_or("a dropped table", |table| &table.name);
    let replica = |id: ReplicaId| match scene.model.replicas.places().get(&id) {
        Some((region, node)) => format!("replica {id} of {region} on {node}"),
        None => format!("replica {id}"),
    };
    match work {
        Work::Upkeep(Upkeep::Election(region)) => format!("the election of a leader of {region}"),
        Work::Upkeep(Upkeep::Opening(id)) => format!("the opening of {}", replica(id)),
        Work::Upkeep(Upkeep::Repair(id)) => format!("the repair of {}", replica(id)),
        Work::Upkeep(Upkeep::CatchUp(id)) => format!("the catch-up of {}", replica(id)),
        Work::Upkeep(Upkeep::Placement(region)) => format!("meta's work to start a move of a replica of {region}"),
        Work::Upkeep(Upkeep::Move(id)) => match scene.meta.procedure(id).and_then(|it| Some((it, it.state.moves()?))) {
            Some((procedure, of)) => {
                format!("the move in {}, at its step {},", of.region, procedure.state.step().name())
            }
            None => "a move of a replica".to_string(),
        },
        Work::Upkeep(Upkeep::Switch(view)) => format!("the switch of view {} to its successor", name(view)),
        Work::Backlog(region) => format!("the backlog of {region}"),
        Work::Round(leg, feeder) => format!("the fill of {} from {feeder}", name(leg.view)),
        Work::Indexes(region) => format!("the backfill of the indexes of {region}"),
        Work::Split(table) => format!("meta's work to split {}", name(table)),
        Work::Ready(view, None) => format!("meta's work to make view {} ready", name(view)),
        Work::Ready(table, Some(_)) => format!("meta's work to make an index of {} ready", name(table)),
        Work::Follow(leg, feeder) => format!("view {}, which is behind {feeder},", name(leg.view)),
        Work::Source(table, partition) => format!("source {}, which is behind partition {partition},", name(table)),
        Work::Sink(table) => format!("sink {}, which has keys to send,", name(table)),
        Work::Statement(_) => statement.map_or("a statement".to_string(), name_of_statement),
    }
}

fn name_of_statement(Statement { client, what, .. }: &Statement) -> String {
    match what {
        Sent::Sql(sql) => {
            let words = redact(sql).split_whitespace().collect::<Vec<_>>().join(" ");
            format!("the statement of client {client} ({})", String::from_iter(words.chars().take(SHOWN)))
        }
        Sent::Rows(table) => format!("the load of client {client} into {table}"),
        Sent::Probe(region, _) => format!("a probe's read of {region}"),
        Sent::Catalog => "a read of the catalog".to_string(),
    }
}
