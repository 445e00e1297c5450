//! Probes the cluster during and after a run: disk images, the contents of replicas, and convergence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Int8Type, Schema as ArrowSchema, SchemaRef};
use engine::Error;
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::protocol::region::{ReplicaStatus, ScanRequest};
use engine::protocol::source::Ends;
use engine::protocol::{RegionRequest, Request, Response};
use engine::storage::changes::SIGN_COLUMN;
use engine::types::{
    Column, ColumnType, Condition, IndexId, NodeId, Predicate, ReadOrder, RegionId, ReplicaId, Schema, Sequence, Value,
    decode_batch,
};

use super::hub::{Hub, State};
use crate::disk::{FileInfo, Keep};
use crate::facts::rows::scanned_rows;
use crate::oracle::stalls::Sent;
use crate::oracle::truth::replica_of;
use crate::oracle::{
    FillOracle, IndexOracle, LIVENESS, Oracle, ReplicaOracle, SCANS, SOURCES, Scanned, excuse, images, is_shown,
    or_nothing,
};
use crate::outcome::account::Skip;
use crate::run::cluster::Cluster;

/// Convergence waits for the rebuild of lost replicas only if `node_dead_ms` is at most this.
pub(crate) const REPLACED_WITHIN_MS: u64 = 60_000;

/// Up to this many older versions are all read. Beyond that, only the oldest and one in between are.
const FEW: u64 = 8;

/// A replica swaps its files while it opens, and answers only afterwards.
const OPENING: Duration = Duration::from_millis(100);

/// A linearizable read asks for so many rows. Its sequence is the point, and other scans compare all rows.
const FIRST_ROWS: u64 = 32;

/// The timeout of a probe. The replica may be paused, or its disk may stall.
const LOOK: Duration = Duration::from_secs(5);

/// Opens what a power loss could leave of the node's disk now, and compares it with the node's promises. One image keeps nothing that
/// is unsynced. If something is, a second image keeps a drawn part of it.
pub(crate) async fn look_at_disk(cluster: &Cluster, hub: &Hub, node: NodeId) {
    if cluster.real().is_some() {
        return;
    }
    let disk = cluster.disk(node);
    let image = disk.power_failure_image();
    let drawn = (disk.unsynced() != (0, 0)).then(|| disk.copy());
    let promises = hub.state().oracles.images.promises(node);
    let options = cluster.options().clone();
    let mut checked = images::inspect(node, image.mount(), &image.rotten(), &options, &promises).await;
    if let (Some(drawn), Ok(excused)) = (drawn, checked.clone()) {
        drawn.power_loss_named(Keep::Drawn, &format!("image/{}", hub.state().oracles.images.evaluations()));
        checked = images::inspect(node, drawn.mount(), &drawn.rotten(), &options, &promises).await;
        checked = checked.map(|of_drawn| excused.or(of_drawn));
    }
    // A disk without promises shows nothing, unless it breaks a check.
    hub.check(|state| if promises.is_empty() { checked.map(drop) } else { state.oracles.images.conclude(checked) });
}

/// The status of the replica of `region` on `node`. None: it cannot answer now.
pub(crate) async fn status(cluster: &Cluster, node: NodeId, region: RegionId) -> Option<ReplicaStatus> {
    let request = Request::Status { region: Some(region) };
    match cluster.ask(node, request, LOOK).await {
        Ok(Response::Status(mut statuses)) => statuses.pop(),
        _ => None,
    }
}

/// Whether the replica of a table returns its first page in time. A run from stored data may not know its columns.
pub(super) async fn is_readable(
    cluster: &Cluster,
    hub: &Hub,
    node: NodeId,
    region: RegionId,
    within: Duration,
) -> bool {
    let Some(status) = status(cluster, node, region).await else { return false };
    let Some(schema) = schema_of(hub, &status) else { return true };
    let scan = full_scan(&schema, status.sequence);
    // A view that is not ready refuses the read, whatever its files are like.
    let page = cluster.ask(node, RegionRequest::Scan { scan }.to(region), within).await;
    status.damaged.is_none() && matches!(page, Ok(_) | Err(Error::Invalid { .. }))
}

/// How many of a replica's older versions a comparison reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Versions {
    All,
    /// One, and the changes since then. It is another one each time.
    One,
}

/// A region with more written rows is scanned less often.
pub(super) const LARGE_REGION: u64 = 20_000;

impl Versions {
    /// For a scenario with this `scan_percent`.
    pub(super) fn within(scan_percent: Option<u64>) -> Versions {
        if scan_percent.is_some() { Versions::One } else { Versions::All }
    }
}

/// As [`compare`], with a choice of the older versions.
pub(super) async fn compare_versions(cluster: &Cluster, hub: &Hub, node: NodeId, region: RegionId, versions: Versions) {
    if !hub.state().knows_history() {
        return;
    }
    let Some(table) = hub.state().model.tables().find(|table| table.id == region.table()).cloned() else { return };
    let mut answer = status(cluster, node, region).await;
    if answer.is_none() {
        let has_rows = hub.state().model.region(region).is_some_and(|rows| rows.size() > 0);
        if !has_rows || !hub.state().regions_on(node).contains(&region) {
            return;
        }
        if cluster.is_up(node) {
            madsim::time::sleep(OPENING).await;
            answer = status(cluster, node, region).await;
        }
    }
    let Some(status) = answer else { return skip_scan(hub, Skip::NoAnswer) };
    let Some(Response::Files(files)) = ask(cluster, hub, SCANS, node, Request::Files).await else { return };
    if has_lost_entry(hub, &status) {
        return skip_scan(hub, Skip::NoHistory);
    }
    let is_consistent = hub.check(|state| {
        state.oracles.scans.judge_columns(&state.model, &status)?;
        state.oracles.scans.judge_files(&state.model, &status, &files)?;
        state.oracles.scans.judge_pins(&state.model, &status)
    });
    if !is_consistent {
        return;
    }

    if !compare_at(cluster, hub, node, &table, &status, status.sequence, None).await {
        // A view that is filling or has failed refuses scans, but keeps its indexes.
        if table.view.is_some() {
            compare_indexes(cluster, hub, node, &status).await;
        }
        return;
    }
    compare_indexes(cluster, hub, node, &status).await;
    compare_some(cluster, hub, node, &status).await;
    compare_column(cluster, hub, node, &status).await;
    let pins = hub.state().model.region(region).map(|model| model.pins()).unwrap_or_default();
    let mut others: BTreeSet<Sequence> = pins.into_iter().map(|(sequence, _)| sequence).collect();
    if status.oldest > Sequence(0) {
        let (oldest, newest) = (status.oldest.0, status.sequence.0);
        match newest.saturating_sub(oldest) <= FEW {
            true => others.extend((oldest..newest).map(Sequence)),
            false => others.extend([oldest, oldest.midpoint(newest)].map(Sequence)),
        }
    }
    let is_thinned = versions == Versions::All && status.sequence.0 > LARGE_REGION && others.len() > 1;
    if is_thinned {
        skip_scan(hub, Skip::TooLarge);
    }
    if is_thinned || versions == Versions::One && !others.is_empty() {
        let at = hub.trace().events() as usize % others.len();
        others = others.into_iter().skip(at).take(1).collect();
    }
    if let Some(first) = others.first().copied().filter(|first| *first <= status.sequence) {
        compare_at(cluster, hub, node, &table, &status, status.sequence, Some(first)).await;
    }
    for sequence in others.into_iter().filter(|sequence| *sequence < status.sequence) {
        compare_at(cluster, hub, node, &table, &status, sequence, None).await;
    }
}

/// Asks a replica for its first rows, as a client's query does. The answer must have each entry that any replica had
/// applied before, and so each acknowledged write.
pub(super) async fn compare_latest(
    cluster: &Cluster,
    hub: &Hub,
    node: NodeId,
    region: RegionId,
    replica: ReplicaId,
) -> engine::Result<()> {
    let known = hub.state().model.region(region).and_then(|rows| Some((rows.newest()?.clone(), rows.sequence())));
    let Some((schema, due)) = known else { return Ok(()) };
    let scan = ScanRequest { upto: None, page_rows: FIRST_ROWS, ..full_scan(&schema, due) };
    let answer = cluster.ask(node, RegionRequest::Scan { scan }.to(region), LOOK).await?;
    let Response::Scan(page) = answer else { unreachable!("{answer:?} answers a scan") };

    let arrow = schema.to_arrow();
    let batches = page.batches.iter().map(|batch| decode_batch(batch, &arrow).expect("a scan returns its columns"));
    let rows = batches.flat_map(|batch| scanned_rows(None, &schema, &batch)).collect();
    let scanned = Scanned { region, replica, node, sequence: page.sequence, version: schema.version, rows };
    hub.check(|state| state.oracles.scans.check_latest(&state.model, due, &scanned, page.next.is_none()));
    Ok(())
}

/// Compares the indexes of a replica that has just completed one.
pub(super) async fn compare_new_index(cluster: &Cluster, hub: &Hub, node: NodeId, region: RegionId) {
    let skip = |reason| hub.state().checks.excused(IndexOracle::NAME, reason);
    if !hub.state().knows_history() {
        return;
    }
    let Some(status) = status(cluster, node, region).await else { return skip(Skip::NoAnswer) };
    if has_lost_entry(hub, &status) {
        return skip(Skip::NoHistory);
    }
    if status.sequence.0 > LARGE_REGION {
        return skip(Skip::TooLarge);
    }
    compare_indexes(cluster, hub, node, &status).await;
}

/// A kept survivor may have applied an entry that a recovery has given up. The model lacks its rows.
fn has_lost_entry(hub: &Hub, status: &ReplicaStatus) -> bool {
    status.applied.is_some_and(|entry| hub.state().oracles.raft.is_lost_entry(status.replica, entry))
}

pub(super) fn skip_scan(hub: &Hub, skip: Skip) {
    hub.state().checks.excused(SCANS, skip);
}

/// Asks a node for a check of `part`. None: the node has failed, and the check counts as excused.
async fn ask(cluster: &Cluster, hub: &Hub, part: &'static str, node: NodeId, request: Request) -> Option<Response> {
    let answer = ask_owed(cluster, hub, node, request).await;
    answer.inspect_err(|err| hub.state().checks.excused(part, reason_of(err))).ok()
}

/// Asks a node. A read that needs a leader counts for the check of progress, or its timeout would hide a stall from the
/// queries that follow.
async fn ask_owed(cluster: &Cluster, hub: &Hub, node: NodeId, request: Request) -> engine::Result<Response> {
    let Request::Region {
        region,
        request: RegionRequest::Pins | RegionRequest::Legs { .. } | RegionRequest::Progress { .. },
    } = request
    else {
        return cluster.ask(node, request, LOOK).await;
    };
    let table = hub.state().model.name(region.table().0).unwrap_or_default();
    hub.answer_to(Sent::Probe(region, table), cluster.ask(node, request, LOOK)).await
}

/// The region's leader. None: it has none, and the check of `part` counts as excused.
fn leader_for(hub: &Hub, part: &'static str, region: RegionId) -> Option<NodeId> {
    let mut state = hub.state();
    let leader = state.leader(region);
    state.checks.excuses(part, leader.is_none().then_some(Skip::Unavailable));
    leader
}

/// Why a probe that got this error has checked nothing.
pub(super) fn reason_of(err: &Error) -> Skip {
    match err {
        Error::Unknown { .. } | Error::Deadline { .. } => Skip::NoAnswer,
        Error::Stopped | Error::RegionNotFound { .. } | Error::NotLeader { .. } | Error::Busy { .. } => {
            Skip::Unavailable
        }
        // An ALTER or a compaction.
        Error::SchemaChanged { .. } | Error::TooOld { .. } => Skip::Overtaken,
        Error::Invalid { .. } => Skip::Refused,
        Error::Damaged { .. } => Skip::Damaged,
        Error::Io { .. } => Skip::DiskError,
        _ => Skip::UnexpectedError,
    }
}

/// Compares the replica's complete indexes with its rows, and a lookup by each index with the model.
async fn compare_indexes(cluster: &Cluster, hub: &Hub, node: NodeId, status: &ReplicaStatus) {
    let (region, replica) = (status.region, status.replica);
    let Some(schema) = schema_of(hub, status) else { return };
    for index in schema.indexes() {
        let request = RegionRequest::CheckIndex { index: index.id, here: true }.to(region);
        // Its entries cannot be checked while it is being filled. A read that asks for it must be right all the same.
        if let Some(Response::IndexChecked(found)) = ask(cluster, hub, IndexOracle::NAME, node, request).await
            && !hub.check(|state| state.oracles.indexes.judge_entries(&index.name, node, replica, &found))
        {
            return;
        }
        let first = index.columns.first();
        let Some(column) = schema.columns().iter().find(|column| Some(&column.id) == first) else { continue };
        let some = IndexOracle::value_of(&hub.state().model, region, column.id, status.sequence, &|row| {
            is_shown(&schema, row)
        });
        for value in [Some(Value::Null), some].into_iter().flatten() {
            let found = find(cluster, node, status, &schema, (column, &value), Some(index.id)).await;
            let scanned = match found {
                Ok(scanned) => scanned,
                // The entries of the next index can still be checked.
                Err(err @ Error::Invalid { code: Invalid::ViewNotReady | Invalid::ViewFailed, .. }) => {
                    hub.state().checks.excused(IndexOracle::NAME, reason_of(&err));
                    break;
                }
                Err(err) => return hub.state().checks.excused(IndexOracle::NAME, reason_of(&err)),
            };
            if !hub.check(|state| {
                state.oracles.indexes.judge_read(&state.model, &index.name, (column.id, &value), &scanned)
            }) {
                return;
            }
        }
    }
}

/// Compares a filter on one column's value with the model. The column changes from call to call.
async fn compare_some(cluster: &Cluster, hub: &Hub, node: NodeId, status: &ReplicaStatus) {
    let (region, sequence) = (status.region, status.sequence);
    let Some(schema) = newest_schema_of(hub, status) else { return };
    // Floats are left out, because their equality has special cases.
    let can_be_asked = |column: &&Column| !matches!(column.column_type, ColumnType::Float32 | ColumnType::Float64);
    let fields = schema.columns().iter().enumerate().filter(|(at, _)| !schema.is_key(*at));
    let fields: Vec<&Column> = fields.map(|(_, column)| column).filter(can_be_asked).collect();
    let Some(field) = fields.get(sequence.0 as usize % fields.len().max(1)) else { return };
    let Some(value) = IndexOracle::value_of(&hub.state().model, region, field.id, sequence, &|_| true) else { return };
    let scanned = match find(cluster, node, status, &schema, (field, &value), None).await {
        Ok(scanned) => scanned,
        Err(err) => return skip_scan(hub, reason_of(&err)),
    };
    hub.check(|state| state.oracles.scans.judge_some(&state.model, (&field.name, field.id, &value), &scanned));
}

/// Compares a read of one column with the model. It reads in slices of time, as an unordered query does. The column
/// changes from call to call.
async fn compare_column(cluster: &Cluster, hub: &Hub, node: NodeId, status: &ReplicaStatus) {
    let Some(schema) = newest_schema_of(hub, status) else { return };
    let at = hub.trace().events() as usize % schema.columns().len();
    let column = &schema.columns()[at];
    let projected = Arc::new(schema.to_arrow().project(&[at]).expect("the schema has the column"));

    let columns = vec![column.name.clone()];
    let scan = ScanRequest { columns, order: ReadOrder::Slices, ..full_scan(&schema, status.sequence) };
    let batches = match pages(cluster, node, status.region, &projected, scan).await {
        Ok(batches) => batches,
        Err(err) => return skip_scan(hub, reason_of(&err)),
    };
    let cells = batches.iter().flat_map(|batch| (0..batch.num_rows()).map(|row| Value::of_cell(batch.column(0), row)));
    hub.check(|state| state.oracles.scans.check_column(&state.model, node, status, column, cells.collect()));
}

/// The rows that the replica finds with `value` in `column`, by an index or without.
async fn find(
    cluster: &Cluster,
    node: NodeId,
    status: &ReplicaStatus,
    schema: &Schema,
    (column, value): (&Column, &Value),
    index: Option<IndexId>,
) -> engine::Result<Scanned> {
    let (region, replica, sequence) = (status.region, status.replica, status.sequence);
    let condition = if value.is_null() { Condition::IsNull } else { Condition::Eq(value.clone()) };
    let predicates = vec![Predicate { column: column.name.clone(), condition }];
    let scan = ScanRequest { predicates, index, ..full_scan(schema, sequence) };
    let batches = pages(cluster, node, region, &schema.to_arrow(), scan).await?;
    let rows = batches.iter().flat_map(|batch| scanned_rows(None, schema, batch)).collect();
    Ok(Scanned { region, replica, node, sequence, version: schema.version, rows })
}

fn schema_of(hub: &Hub, status: &ReplicaStatus) -> Option<Schema> {
    hub.state().model.region(status.region)?.schema(status.schema_version).cloned()
}

/// None if the region has no entry yet, or if the replica lacks an ALTER, which counts as excused. The model has values in the
/// types of the newest columns.
fn newest_schema_of(hub: &Hub, status: &ReplicaStatus) -> Option<Schema> {
    let newest = hub.state().model.region(status.region)?.newest()?.clone();
    if newest.version != status.schema_version {
        skip_scan(hub, Skip::Redefined);
        return None;
    }
    Some(newest)
}

fn full_scan(schema: &Schema, upto: Sequence) -> ScanRequest {
    let columns = schema.columns().iter().map(|column| column.name.clone()).collect();
    ScanRequest { schema_version: schema.version, columns, upto: Some(upto), ..ScanRequest::default() }
}

/// All rows of a scan.
async fn pages(
    cluster: &Cluster,
    node: NodeId,
    region: RegionId,
    schema: &SchemaRef,
    mut scan: ScanRequest,
) -> engine::Result<Vec<RecordBatch>> {
    let mut batches = Vec::new();
    loop {
        let answer = cluster.ask(node, RegionRequest::Scan { scan: scan.clone() }.to(region), LOOK).await?;
        let Response::Scan(page) = answer else { unreachable!("{answer:?} answers a scan") };
        batches.extend(
            page.batches
                .iter()
                .map(|batch| decode_batch(batch, schema).expect("a replica answers a scan with its rows")),
        );
        (scan.after, scan.order) = (page.next, page.order);
        if scan.after.is_none() {
            return Ok(batches);
        }
    }
}

/// Compares the replica's rows at `sequence`: all of them, or the changes after `since`. False: further scans are futile.
async fn compare_at(
    cluster: &Cluster,
    hub: &Hub,
    node: NodeId,
    table: &TableDef,
    status: &ReplicaStatus,
    sequence: Sequence,
    since: Option<Sequence>,
) -> bool {
    let region = status.region;
    let sign = Arc::new(Field::new(SIGN_COLUMN, DataType::Int8, false));
    let version = status.schema_version;
    let table = schema_of(hub, status).unwrap_or_else(|| table.schema.clone());
    let schema = match since {
        None => table.to_arrow(),
        Some(_) => {
            let fields = table.to_arrow().fields().iter().cloned().chain([sign]).collect::<Vec<_>>();
            Arc::new(ArrowSchema::new(fields))
        }
    };

    let scan = ScanRequest { schema_version: version, since, ..full_scan(&table, sequence) };
    let was_filled = hub.state().is_filled(status);
    let batches = match pages(cluster, node, region, &schema, scan).await {
        Ok(batches) => batches,
        Err(Error::Damaged { file, message }) => {
            let excuse = |state: &State| {
                let awaits_repair = status.damaged.is_some() || !state.is_calm();
                excuse::scan(&state.truth().disk(node), &file, status.members.len() > 1, awaits_repair)
            };
            if !hub.excuses(SCANS, excuse) && !hub.excuses_damage(SCANS, node) {
                hub.check(|state| Err(state.oracles.scans.unreadable(region, node, &format!("{file}: {message}"))));
            }
            return false;
        }
        // The oracle `views` checks the rows of a view that is filling or has failed.
        Err(Error::Invalid { code: code @ (Invalid::ViewNotReady | Invalid::ViewFailed), message, .. }) => {
            if !hub.excuses(SCANS, |state| excuse::refusal(code, was_filled && state.is_filled(status))) {
                hub.check(|state| Err(state.oracles.scans.unreadable(region, node, &message)));
            }
            return false;
        }
        Err(err) => {
            skip_scan(hub, reason_of(&err));
            return true;
        }
    };

    let signs = batches.iter().filter_map(|batch| batch.column_by_name(SIGN_COLUMN));
    let signs = Vec::from_iter(signs.flat_map(|column| column.as_primitive::<Int8Type>().values()).copied());
    let rows = batches.iter().flat_map(|batch| scanned_rows(hub.state().model.region(region), &table, batch)).collect();
    let scanned = Scanned { region, replica: status.replica, node, sequence, version, rows };
    hub.check(|state| state.oracles.views.check_readable(&state.model, region, sequence));
    hub.check(|state| match since {
        None => state.oracles.scans.judge(&state.model, &scanned),
        Some(since) => state.oracles.scans.judge_changes(&state.model, since, &scanned, &signs),
    });
    true
}

/// At calm: checks that views equal their queries, and that `regions` have no stray legs.
pub(crate) async fn look_at_views(cluster: &Cluster, hub: &Hub, regions: &[RegionId]) {
    if !hub.check(State::judge_whole_views) {
        return;
    }
    if !hub.state().oracles.views.is_due() {
        return;
    }
    for region in regions.iter().filter(|region| **region != RegionId::META) {
        let Some(leader) = leader_for(hub, FillOracle::NAME, *region) else { continue };
        // The leader may just have changed.
        let request = RegionRequest::Legs { level: None }.to(*region);
        let Some(Response::Legs(legs)) = ask(cluster, hub, FillOracle::NAME, leader, request).await else { continue };
        // A successor may have taken over while the answer was confirmed.
        let overtaken = |state: &State| (state.leader(*region) != Some(leader)).then_some(Skip::Overtaken);
        if !hub.excuses(FillOracle::NAME, overtaken) && !hub.check(|state| state.judge_residue(*region, &legs)) {
            return;
        }
    }
}

/// At calm: each region of a source reports the offsets that its entries stored.
pub(crate) async fn look_at_sources(cluster: &Cluster, hub: &Hub) {
    let regions = hub.state().source_regions();
    for region in regions {
        let Some(leader) = leader_for(hub, SOURCES, region) else { continue };
        let request = RegionRequest::Progress { ends: Ends::None }.to(region);
        let Some(Response::Progress(status, _)) = ask(cluster, hub, SOURCES, leader, request).await else { continue };
        if !hub.check(|state| state.oracles.sources.check_offsets(region, &status.offsets)) {
            return;
        }
    }
}

/// At calm: no region keeps versions for a pin that is gone.
pub(crate) async fn look_at_pins(cluster: &Cluster, hub: &Hub, region: RegionId) {
    let newest = || hub.state().model.region(region).and_then(|model| model.last());
    let Some(leader) = leader_for(hub, SCANS, region) else { return };
    let before = newest();
    let pins = match ask_owed(cluster, hub, leader, RegionRequest::Pins.to(region)).await {
        Ok(Response::Pins(pins)) => pins,
        // Meta has no pins, and refuses the request.
        Err(err) if region != RegionId::META => return skip_scan(hub, reason_of(&err)),
        _ => return,
    };
    // A view may have advanced its pin meanwhile.
    if newest() != before {
        return skip_scan(hub, Skip::Overtaken);
    }
    hub.check(|state| {
        state.oracles.scans.judge_kept(&state.model, region, pins.iter().map(|pin| pin.sequence).collect())
    });
}

/// Describes a leftover: a replica that has left its region but was not dropped, the files of a dropped one, or a node
/// without a store.
pub(crate) async fn stray(cluster: &Cluster, hub: &Hub) -> Option<String> {
    for node in cluster.ids() {
        if cluster.is_wiped(node) || !cluster.members().contains(&node) {
            if cluster.is_up(node) {
                return Some(format!("{node} runs, although it was wiped or removed"));
            }
            continue;
        }
        let Ok(Response::Status(statuses)) = cluster.ask(node, Request::Status { region: None }, LOOK).await else {
            return Some(format!("{node} does not say what it has"));
        };
        let of_another = |file: &FileInfo| {
            replica_of(&file.path).is_some_and(|replica| statuses.iter().all(|status| status.replica != replica))
        };
        if let Some(file) = cluster.disk(node).files().into_iter().find(of_another).filter(|_| cluster.real().is_none())
        {
            return Some(format!("{} is on {node}, which does not run that replica", file.path));
        }
        for status in statuses {
            if !hub.state().replicas_of(status.region).contains(&(node, status.replica)) {
                return Some(format!(
                    "replica {} of {} is on {node}, and is not in the catalog",
                    status.replica, status.region
                ));
            }
        }
    }
    None
}

/// Whether meta will soon rebuild a lost replica of `region` on another node.
fn is_replaced(cluster: &Cluster, region: RegionId, members: &BTreeMap<ReplicaId, NodeId>) -> bool {
    let dead_after = cluster.options().node_dead_ms;
    let is_free = |node: &NodeId| !cluster.is_wiped(*node) && members.values().all(|place| place != node);
    region != RegionId::META && (1..=REPLACED_WITHIN_MS).contains(&dead_after) && cluster.members().iter().any(is_free)
}

/// Describes a replica of `regions` that has not converged, if there is one.
///
/// Converged replicas run, can read their files, and agree on the leader and the last applied entry. Their members are
/// exactly the catalog's replicas, and all of them vote.
pub(crate) async fn apart(cluster: &Cluster, hub: &Hub, regions: &[RegionId]) -> Option<String> {
    for region in regions {
        let replicas = hub.state().replicas_of(*region);
        let members: BTreeMap<ReplicaId, NodeId> = replicas.iter().map(|(node, replica)| (*replica, *node)).collect();
        let voters = [members.keys().copied().collect::<BTreeSet<ReplicaId>>()];
        let mut first: Option<ReplicaStatus> = None;
        for (node, replica) in replicas {
            if cluster.is_gone(node) && !is_replaced(cluster, *region, &members) {
                continue;
            }
            let Some(status) = status(cluster, node, *region).await else {
                return Some(format!("replica {replica} of {region} on {node} does not answer"));
            };
            if status.leader.is_none() {
                return Some(format!("replica {replica} of {region} on {node} knows no leader"));
            }
            if let Some(file) = &status.damaged
                && !hub.excuses_damage(LIVENESS, node)
            {
                return Some(format!("replica {replica} of {region} on {node} has a damaged file: {file}"));
            }
            if status.members != members || status.voters != voters {
                let told = |members: &BTreeMap<ReplicaId, NodeId>| {
                    members.iter().map(|(replica, node)| format!("{replica} on {node}")).collect::<Vec<_>>().join(", ")
                };
                let voters: Vec<String> = status.voters.iter().flatten().map(ReplicaId::to_string).collect();
                return Some(format!(
                    "{region}: replica {replica} has the members {} with the voters {}, the catalog has {}",
                    told(&status.members),
                    voters.join(", "),
                    told(&members)
                ));
            }
            match &first {
                None => first = Some(status),
                Some(one) if one.applied == status.applied && one.side != status.side => {
                    hub.fail(ReplicaOracle::other_side(*region, one, &status));
                    return None;
                }
                Some(one) if one.applied == status.applied && one.leader == status.leader => {}
                Some(one) => {
                    let told = |status: &ReplicaStatus| {
                        let leader = status.leader.map(|(leader, _)| leader);
                        format!("{} at {} under {}", status.replica, or_nothing(status.applied), or_nothing(leader))
                    };
                    return Some(format!("{region}: {}, {}", told(one), told(&status)));
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_counts_as_a_missing_answer() {
        let region = RegionId::META;
        for (err, reason) in [
            (Error::Unknown { message: String::new() }, Skip::NoAnswer),
            (Error::Stopped, Skip::Unavailable),
            (Error::TooOld { region, oldest: Sequence(1) }, Skip::Overtaken),
            (Error::Conflict { region, rows: Vec::new() }, Skip::UnexpectedError),
        ] {
            assert_eq!(reason_of(&err), reason, "{err}");
        }
    }
}
