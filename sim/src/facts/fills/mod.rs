//! How far each view and index is with each source region, what interrupted it, and where it resumed.
//!
//! A batch counts when its entry is first applied, which is after the entry is durable on a quorum. The rows of a round
//! come from the model, and not from the engine's counters.
//!
//! * `course`: positions, and what follows from the stored batches.
//! * `views`, `indexes`: what their entries mean.
//! * `resumes`: the only definition of a resume.

pub(crate) mod course;
mod indexes;
pub(crate) mod resumes;
mod views;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use engine::event::Event;
use engine::options::Options;
use engine::protocol::region::Taken;
use engine::region::command::Command;
use engine::types::{FillPosition, IndexId, Key, LegId, MergeMode, NodeId, RegionId, ReplicaId, Sequence, TableId};

use self::course::{Attempt, Batch, Course, Round};
use self::resumes::{Cause, Hit, Interruption};
use super::Input;
use super::leaders::{Leaders, Led};
use super::log::Entry;
use super::nodes::Nodes;
use super::rows::{Frontier, Rows, is_shown};

/// Bits of an epoch below its term.
pub(crate) const EPOCH_ATTEMPTS: u32 = 24;

/// One fill from one source region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FillId {
    pub subject: Subject,
    pub source: RegionId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The copy of a split is such a leg too. Its view is the table.
    View(LegId),
    Index(IndexId),
}

/// What a fill builds. All fills of one view, index or split share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    /// By its first stage.
    View(TableId),
    Index(TableId, IndexId),
    /// The siblings of a table, by the leg of their copy.
    Split(LegId),
}

impl Default for Object {
    fn default() -> Object {
        Object::View(TableId::default())
    }
}

/// A fill that an input has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    pub id: FillId,
    /// Whether the input may have started or ended a round.
    pub is_turn: bool,
}

/// The time of an input, and the other parts of the model. They have already been updated with that input.
pub(super) struct Scene<'a> {
    pub at: Duration,
    pub lacks_history: bool,
    pub rows: &'a Rows,
    pub nodes: &'a Nodes,
    pub leaders: &'a Leaders,
}

#[derive(Default)]
pub(crate) struct Fills {
    /// The options that the cluster began with.
    pub options: Options,
    all: BTreeMap<FillId, Fill>,
    /// By source and destination. A sent batch does not name its leg, so the legs of a view share a link.
    links: BTreeMap<(RegionId, RegionId), Link>,
    /// The entry with a chunk that a replica has just applied. Only the next event says whether it was stored.
    chunks: BTreeMap<ReplicaId, Arc<Entry>>,
}

#[derive(Default)]
pub(crate) struct Fill {
    /// The name that users know.
    pub name: String,
    /// The name of the index, or of the view's stage.
    pub own_name: String,
    pub object: Object,
    /// Rows of a full batch.
    pub batch_rows: u64,
    /// Batches that may be in flight to one destination.
    pub window: u64,
    /// Whether some batch held several pages of `batch_rows`.
    pub is_combined: bool,
    pub course: Course,
    /// The scenario's rules that have fired in this fill, in the scenario's order.
    pub interruptions: Vec<Interruption>,
    /// Whether the source was written between the start of the first round and the end of the last.
    pub was_written: bool,
    /// The virtual time of its first entry.
    begun: Duration,
    /// When the catalog first had its view or index as ready, after an interruption.
    pub ready: Option<Duration>,
    /// The pages that the simulator held at a breakpoint, oldest first.
    pub holds: Vec<Hold>,
    /// By rule: the batches beyond its place that the simulator took off the network.
    pub intercepted: BTreeMap<String, Intercepted>,
    /// The periods in which only a breakpoint kept the fill from making progress.
    delays: Vec<Range<Duration>>,
    takeovers: Vec<Takeover>,
    /// The term of the source's latest leader.
    leader_term: u64,
    /// The node that died while it ran an attempt. Cleared when a later attempt stores a row.
    dead: Option<NodeId>,
    /// When the source lost its leader, if no later attempt has stored a row.
    stalled: Option<Duration>,
    /// The epoch of the last attempt that stored rows, or else of the one that began the first round.
    worked: u64,
    /// The node of the current attempt has died.
    has_died: bool,

    /// Of a view: the batches that an attempt sent once more.
    pub resent: Vec<Resent>,
    /// Of a view: when a destination turned a batch away, for another reason than its position.
    pub rejections: Vec<(Duration, RegionId, Taken)>,
    /// Of a view: the epoch and the end of the last batch that each destination stored.
    pub last_stored: BTreeMap<RegionId, (u64, FillPosition)>,
    /// Of a view: the rows of its ended rounds, by the engine's count.
    counted_rows: u64,
    failovers: Vec<Failover>,
    /// Of a view: the attempt that ended the last round.
    finisher: Option<Attempt>,
    /// Of a view: the epoch that each destination was fenced with.
    fenced: BTreeMap<RegionId, u64>,

    /// Of an index: rows that a chunk passed over although no write had touched them.
    pub omitted: u64,
    /// Of an index: the number of chunks refused since the last stored chunk or new leader, and the maximum of that
    /// number.
    pub refused_in_a_row: (u64, u64),
    /// Of an index: refused chunks, by the epoch of the last stored one.
    refused: BTreeMap<u64, u64>,
    /// Of an index: the log index of the entry that began it. None: a recovery has lost that entry.
    origin: Option<u64>,
    /// Of an index: the term of its last chunk.
    term: Option<u64>,
}

/// A new attempt has stored its first batch.
struct Takeover {
    /// The index of that batch.
    batch: usize,
    /// The epoch of the previous attempt that made progress, and when that attempt was interrupted.
    epoch: u64,
    since: Duration,
    /// The node whose death caused it, if one did.
    dead: Option<NodeId>,
}

/// A period in which the simulator held a page of the fill at a breakpoint, until a rule had taken effect.
pub(crate) struct Hold {
    pub node: NodeId,
    pub during: Range<Duration>,
    /// A description for reports, such as `revenue waits before row 401 of orders/0 for rule 1`.
    pub what: String,
    /// The page is still held, and `during` ends about now.
    pub is_open: bool,
}

/// Batches that were in flight at a rule's fault.
#[derive(Clone, Copy)]
pub(crate) struct Intercepted {
    pub batches: u64,
    /// They were delivered after the next fence. Otherwise they were lost.
    pub is_late: bool,
}

/// A region of a view has got a leader again.
struct Failover {
    region: RegionId,
    at: Duration,
    /// When it had lost its last one.
    since: Duration,
}

pub(crate) struct Resent {
    /// The batch. Its `time` is when it was sent again.
    pub batch: Batch,
    pub was_refused: bool,
}

/// The batches between a source region and a destination.
#[derive(Default)]
pub(crate) struct Link {
    /// The attempt that fenced the destination last.
    attempt: Attempt,
    /// Sent by that attempt, and not stored.
    pub in_flight: u64,
    /// By epoch: the number of batches that an earlier attempt still had in flight when it was fenced.
    pub lost: BTreeMap<u64, u64>,
}

impl Fills {
    pub(super) fn new(options: &Options) -> Fills {
        Fills { options: options.clone(), ..Fills::default() }
    }

    /// Updates the fills with `input`, and returns those that have changed. `entry` is the log entry that the input
    /// applies for the first time, if any. `led` is the region that has just got a running leader, if any.
    pub(super) fn receive(
        &mut self,
        scene: &Scene<'_>,
        input: Input<'_>,
        entry: Option<&Arc<Entry>>,
        led: Option<Led>,
    ) -> Vec<Moved> {
        let moved = |id: FillId| Moved { id, is_turn: false };
        match input {
            Input::Event(_, Event::Applied { replica, .. }) => {
                self.refuse_chunk(*replica);
                return entry.map(|entry| self.apply(scene, entry)).unwrap_or_default();
            }
            Input::Event(_, Event::IndexBackfilled { replica, .. }) => {
                return Vec::from_iter(self.store_chunk(scene, *replica).map(moved));
            }
            Input::Event(node, Event::BatchSent { region, destination, .. }) if !scene.nodes.is_dead(node) => {
                let link = self.links.entry((*region, *destination)).or_default();
                link.in_flight += u64::from(link.attempt.node == Some(node));
            }
            Input::Event(node, event @ Event::BatchResent { .. }) if !scene.nodes.is_dead(node) => {
                self.resend(scene.at, event)
            }
            // The node's attempts have ended, even if it restarts and continues to lead in the same term.
            Input::Halt(node) | Input::Crash { node, .. } => {
                for fill in self.all.values_mut().filter(|fill| fill.course.attempt.node == Some(node)) {
                    fill.has_died = true;
                    fill.dead.get_or_insert(node);
                }
            }
            _ => {}
        }
        led.map(|led| self.lead_again(scene, led)).unwrap_or_default().into_iter().map(moved).collect()
    }

    /// A rule has fired at `position`.
    pub(crate) fn interrupt(&mut self, at: Duration, id: FillId, cause: Cause, position: u64) {
        let Fill { course, interruptions, leader_term, .. } = self.get_mut(id);
        assert!(position <= course.len(), "a rule fires at row {position} of {}", course.len());
        let place = interruptions.partition_point(|other| other.cause.order <= cause.order);
        let interruption = Interruption {
            cause,
            position,
            stored: course.stored().max(position),
            time: at,
            attempt: course.attempt,
            batches: course.batches.len(),
            leader_term: *leader_term,
            hit: Hit::default(),
            written: None,
            is_too_late: false,
        };
        interruptions.insert(place, interruption);
    }

    /// The newest fill from `source` in which the rule has fired.
    pub(crate) fn interrupted_by(&self, rule: &str, source: RegionId) -> Option<FillId> {
        let mut fills = self.all.iter().filter(|(id, fill)| id.source == source && fill.interruption(rule).is_some());
        fills.next_back().map(|(id, _)| *id)
    }

    /// A fault of the rule is injected.
    pub(crate) fn hit(&mut self, id: FillId, rule: &str, hit: Hit) {
        if let Some(interruption) = self.get_mut(id).interruptions.iter_mut().find(|one| one.cause.rule == rule) {
            let all = &mut interruption.hit;
            all.is_handover = hit.is_handover && all.nodes.is_empty();
            all.nodes.extend(hit.nodes);
            all.regions.extend(hit.regions);
        }
    }

    /// The fill was ready before the rule's fault took effect.
    pub(crate) fn ended_before(&mut self, id: FillId, rule: &str) {
        let interruptions = self.get_mut(id).interruptions.iter_mut();
        interruptions.filter(|one| one.cause.rule == rule).for_each(|one| one.is_too_late = true);
    }

    pub(crate) fn get(&self, id: FillId) -> &Fill {
        &self.all[&id]
    }

    /// None: the fill has not begun.
    pub(crate) fn find(&self, id: FillId) -> Option<&Fill> {
        self.all.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: FillId) -> &mut Fill {
        self.all.get_mut(&id).expect("a fill is never forgotten")
    }

    /// Those of views, then those of indexes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (FillId, &Fill)> {
        self.all.iter().map(|(id, fill)| (*id, fill))
    }

    pub(crate) fn ids(&self) -> Vec<FillId> {
        self.all.keys().copied().collect()
    }

    /// All fills of the same view or index, also `id` itself.
    pub(crate) fn siblings(&self, id: FillId) -> impl Iterator<Item = (FillId, &Fill)> {
        let object = self.get(id).object;
        self.iter().filter(move |(_, fill)| fill.object == object)
    }

    pub(super) fn forget_links_to(&mut self, destination: RegionId) {
        self.links.retain(|(_, other), _| *other != destination);
    }

    pub(crate) fn link(&self, source: RegionId, destination: RegionId) -> Option<&Link> {
        self.links.get(&(source, destination))
    }

    /// The source, and the regions that store the fill's batches.
    pub(crate) fn regions(&self, id: FillId) -> Vec<RegionId> {
        let others = self.get(id).course.destinations.iter().copied().filter(|region| *region != id.source);
        [id.source].into_iter().chain(others).collect()
    }

    /// Whether the source has sent a batch that its view has not stored.
    pub(crate) fn has_batch_in_flight(&self, id: FillId) -> bool {
        let mut links = self.get(id).course.destinations.iter().filter_map(|region| self.link(id.source, *region));
        links.any(|link| link.in_flight > 0)
    }

    /// Whether the source's latest leader runs, and has taken over the fill.
    pub(crate) fn is_led(&self, id: FillId, leaders: &Leaders) -> bool {
        let Fill { course, fenced, has_died, .. } = self.get(id);
        let Some(leader) = leaders.of(id.source) else { return true };
        let is_fenced = |region: &RegionId| fenced.get(region) == Some(&course.attempt.epoch);
        match id.subject {
            Subject::View(_) => {
                let is_current = !has_died && course.attempt.epoch >> EPOCH_ATTEMPTS == leader.election.term;
                is_current && course.destinations.iter().all(is_fenced)
            }
            Subject::Index(_) => leader.died.is_none(),
        }
    }

    fn apply(&mut self, scene: &Scene<'_>, entry: &Arc<Entry>) -> Vec<Moved> {
        let (ids, is_turn) = match entry.command() {
            Some(Command::Leg { leg, .. }) => (Vec::from_iter(self.change_leg(scene, entry, *leg)), true),
            Some(Command::Fence { source, epoch }) => {
                (Vec::from_iter(self.fence(scene, entry.region, *source, *epoch)), false)
            }
            Some(Command::Absorb(_)) => (Vec::from_iter(self.store_batch(scene, entry)), false),
            Some(Command::Alter { .. }) => (self.begin_indexes(scene, entry), true),
            Some(Command::Backfill(_)) => {
                self.chunks.insert(entry.replica, entry.clone());
                return Vec::new();
            }
            Some(Command::Write { .. }) => {
                self.note_write(scene.rows, entry.region.table());
                return Vec::new();
            }
            _ => return Vec::new(),
        };
        ids.into_iter().map(|id| Moved { id, is_turn }).collect()
    }

    /// Records that the region has a running leader again. Returns its index fills: they need no fence, so the new
    /// leader has taken them over already.
    fn lead_again(&mut self, scene: &Scene<'_>, Led { region, vacated }: Led) -> Vec<FillId> {
        let (at, term) = (scene.at, scene.leaders.of(region).map_or(0, |leader| leader.election.term));
        let mut moved = Vec::new();
        for (id, fill) in &mut self.all {
            // The outage began when the old leader died. If it did not die, the outage began at the last batch that was
            // stored before this election.
            let since = |is_own: &dyn Fn(&&Batch) -> bool| {
                let progress = fill.course.batches.iter().rfind(is_own).map(|batch| batch.time);
                vacated.or(progress).unwrap_or_default().max(fill.begun)
            };
            if id.source == region {
                fill.stalled = fill.stalled.or(Some(since(&|_| true)));
                fill.leader_term = term;
                fill.refused_in_a_row.0 = 0;
                moved.extend(matches!(id.subject, Subject::Index(_)).then_some(*id));
            } else if fill.course.destinations.contains(&region) && !fill.course.is_live {
                let since = since(&|batch| batch.destination == region);
                fill.failovers.push(Failover { region, at, since });
            }
        }
        moved
    }

    fn note_write(&mut self, rows: &Rows, table: TableId) {
        let Some(table) = rows.table(table) else { return };
        for (_, fill) in self.all.iter_mut().filter(|(id, _)| id.source.table() == table.id) {
            for one in fill.interruptions.iter_mut().filter(|one| one.cause.writes.as_ref() == Some(&table.name)) {
                one.written.get_or_insert_with(|| fill.course.stored());
            }
        }
    }
}

impl Fill {
    /// Where the rule has fired in this fill.
    pub(crate) fn interruption(&self, rule: &str) -> Option<&Interruption> {
        self.interruptions.iter().find(|one| one.cause.rule == rule)
    }

    /// Records a period in which only a breakpoint kept the fill from making progress.
    pub(crate) fn delay(&mut self, during: Range<Duration>) {
        match self.delays.last_mut() {
            Some(last) if last.end >= during.start => last.end = last.end.max(during.end),
            _ => self.delays.push(during),
        }
    }

    /// The time from `since` to `until` that no hold explains.
    fn unheld(&self, since: Duration, until: Duration) -> Duration {
        let overlap = |delay: &Range<Duration>| delay.end.min(until).saturating_sub(delay.start.max(since));
        until.saturating_sub(since).saturating_sub(self.delays.iter().map(overlap).sum())
    }

    /// Whether the source has a write after the start of the first round.
    fn meets_a_write(&self, rows: &Rows, source: RegionId) -> bool {
        let (Some(region), Some(first)) = (rows.region(source), self.course.rounds.first()) else { return false };
        region.changed_since(first.upto).next().is_some()
    }

    /// Records a stored batch, and a takeover if it is the first of a new attempt. Ignores a batch that covers no row
    /// of a round.
    fn store(&mut self, batch: Batch) {
        assert!(batch.to <= self.course.len(), "a batch ends at row {} of {}", batch.to, self.course.len());
        if batch.from >= batch.to {
            return;
        }
        if batch.attempt.epoch > self.worked {
            let next = self.course.batches.len();
            let since = self.stalled.take().unwrap_or_else(|| self.stored_before(next));
            self.takeovers.push(Takeover { batch: next, epoch: self.worked, since, dead: self.dead.take() });
        }
        self.worked = self.worked.max(batch.attempt.epoch);
        self.course.batches.push(batch);
    }
}

/// A round that begins now. It has the rows that differ between `since` and `upto`, and an updated row counts once.
fn round(scene: &Scene<'_>, source: RegionId, since: Option<Sequence>, upto: Sequence) -> Round {
    let Some((region, schema)) = scene.rows.region(source).and_then(|region| Some((region, region.newest()?))) else {
        return Round { begun: scene.at, upto, rows: Vec::new() };
    };
    // The rows that a split has moved are no change.
    let is_split = |since: Sequence| region.splits.sheds.iter().any(|shed| shed.after == since && since < upto);
    let since = since.map(|since| Sequence(since.0 + u64::from(is_split(since))));
    let changes = region.slice(&Frontier { since, within: None }, &Frontier { since: Some(upto), within: None });
    let shown = changes.into_iter().filter(|change| is_shown(schema, &change.row));
    let mut rows: Vec<(Key, Sequence)> = shown.map(|change| (change.key, change.sequence)).collect();
    rows.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
    if region.mode() != MergeMode::Append {
        rows.dedup_by(|a, b| a.0 == b.0);
    }
    Round { begun: scene.at, upto, rows }
}
