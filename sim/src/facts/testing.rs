//! Fixtures for the tests of facts and oracles: a table `t (k, n)` and a view `v` on it, each of one region.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::catalog::{LegDef, PartitionRule, PlanVersion, RegionDef, TableDef, ViewDef};
use engine::event::Event;
use engine::protocol::region::{Absorb, WriteAnswer};
use engine::region::command::{Command, encode_outcome};
use engine::region::fill::progress::LegState;
use engine::types::{
    Column, ColumnId, ColumnType, FeederLeg, FillPosition, Incarnation, LogId, ProcedureId, RegionId, ReplicaId,
    Schema, Sequence, Timestamp,
};

pub(crate) const FEEDER: RegionId = RegionId(1 << 32);
pub(crate) const PLACE: RegionId = RegionId(9 << 32);
pub(crate) const BY: ProcedureId = ProcedureId(1);

fn columns() -> Vec<Column> {
    let column = |(at, name): (usize, &&str)| Column {
        id: ColumnId(at as u32 + 1),
        name: (*name).into(),
        column_type: ColumnType::Int64,
        nullable: at > 0,
        default: None,
        is_plain: false,
    };
    ["k", "n"].iter().enumerate().map(column).collect()
}

pub(crate) fn table() -> TableDef {
    let region = RegionDef { id: FEEDER, replicas: BTreeMap::new() };
    TableDef {
        id: FEEDER.table(),
        name: "t".into(),
        schema: Schema::new(1, columns(), &["k".into()], None).unwrap(),
        partition: PartitionRule::Hash { columns: vec!["k".into()], regions: 1 },
        regions: vec![region],
        view: None,
        indexes: BTreeMap::new(),
    }
}

pub(crate) fn view() -> TableDef {
    let schema = table().schema;
    let uses = schema.columns().iter().map(|column| column.id).collect();
    let leg = LegDef::new(FEEDER.table(), "t".into(), schema, uses);
    let query = "SELECT k, n FROM t WHERE n > 5".to_string();
    TableDef {
        id: PLACE.table(),
        name: "v".into(),
        schema: Schema::of_view(columns(), &["k".into()]),
        regions: vec![RegionDef { id: PLACE, replicas: BTreeMap::new() }],
        view: Some(Box::new(ViewDef::new(query, PlanVersion::FIRST, vec![leg]))),
        ..table()
    }
}

pub(crate) fn leg() -> LegState {
    LegState {
        view: Box::new(view()),
        epoch: 0,
        round: 0,
        takeovers: 0,
        retries: 0,
        rows: 0,
        done: None,
        upto: None,
        is_live: false,
        is_paused: false,
        rate_limit: None,
        told_by: BY,
        failed: None,
        at: Timestamp(0),
    }
}

pub(crate) fn source() -> FeederLeg {
    FeederLeg { leg: 0, feeder: FEEDER }
}

pub(crate) fn done() -> Bytes {
    encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: Sequence(0) }))
}

/// A batch without rows.
pub(crate) fn absorb(epoch: u64, from: FillPosition, to: FillPosition) -> Absorb {
    Absorb { source: source(), epoch, from, to, rows: Bytes::new(), ops: Bytes::new(), changes: 0, read: 0, settled: 0 }
}

/// The region's only replica applies an entry.
pub(crate) fn applied(region: RegionId, log_id: LogId, command: &Command, outcome: Bytes, sequence: u64) -> Event {
    let replica = ReplicaId(1);
    let command = command.encode();
    let sequence = Sequence(sequence);
    Event::Applied { region, replica, incarnation: Incarnation(1), log_id, command, outcome, sequence, digest: 0 }
}
