//! The story snapshot: the outcome of each step, the victim of each fault, and the history of each region.
//!
//! A story must not depend on the schedule. So it has no times, ids, terms, nodes, elections or order between objects.
//! Counts are 0, 1 or many. A victim is named after its fault.

use std::collections::{BTreeMap, BTreeSet};

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId};

/// Collects milestones while the run goes on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Story {
    /// The steps in the order in which they begin, each with its line and the count of each outcome.
    steps: Vec<(u32, Vec<(String, u64)>)>,
    /// By name.
    faults: BTreeMap<String, FaultStory>,
    regions: BTreeMap<RegionId, Milestones>,
    tables: BTreeMap<u32, String>,
    /// By the view's name at the time of the event.
    views: BTreeMap<String, ViewStory>,
    /// Replicas that were opened once.
    known: BTreeSet<ReplicaId>,
    /// The entry that each replica must apply next, after an open or a snapshot install.
    next: BTreeMap<ReplicaId, u64>,
    /// Whether a fault makes clients resend what was applied.
    answers_are_lost: bool,
    repeated: u64,
    /// In any region: which follower lags too far behind is the scheduler's choice.
    snapshots: u64,
    /// How often a replica continued at any other entry than the one after its files.
    resumed_elsewhere: u64,
}

#[derive(Clone, Debug, Default)]
struct FaultStory {
    what: String,
    /// The regions that its rule aimed it at, and their states.
    hit: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
struct Milestones {
    flushes: u64,
    /// Replicas that were there before and were opened again.
    opened: u64,
}

/// What became of the views of one name.
#[derive(Clone, Debug, Default)]
struct ViewStory {
    is_read: bool,
    is_ready: bool,
    has_failed: bool,
    /// Set once another leader has resumed the fill. True if every resume was at the stored position.
    resumed: Option<bool>,
}

impl Story {
    /// `lines` are those of the steps, in the order in which they begin. A step in the background may end after later ones.
    pub(crate) fn of(lines: impl IntoIterator<Item = u32>) -> Story {
        Story { steps: lines.into_iter().map(|line| (line, Vec::new())).collect(), ..Story::default() }
    }

    /// Records an outcome of the step on `line`.
    pub(crate) fn step(&mut self, line: u32, what: String) {
        let at = self.steps.iter().position(|(own, _)| *own == line).unwrap_or_else(|| {
            self.steps.push((line, Vec::new()));
            self.steps.len() - 1
        });
        let (_, outcomes) = &mut self.steps[at];
        match outcomes.iter_mut().find(|(known, _)| *known == what) {
            Some((_, count)) => *count += 1,
            None => outcomes.push((what, 1)),
        }
    }

    /// Records an injection of the fault `name`. `hit` describes the victim, in the same words in every run.
    pub(crate) fn fault(&mut self, name: &str, what: String, hit: Option<String>) {
        let story = self.faults.entry(name.to_string()).or_default();
        story.what = what;
        story.hit.extend(hit);
    }

    /// Records that another leader resumed the fill of a view's region, and whether it did so at the stored position.
    pub(crate) fn resumed(&mut self, region: RegionId, at_position: bool) {
        let Some(name) = self.tables.get(&region.table().0) else { return };
        let view = self.views.entry(name.clone()).or_default();
        view.resumed = Some(view.resumed.unwrap_or(true) && at_position);
    }

    /// From now on writes are resent because answers are lost, not by accident.
    pub(crate) fn answers_are_lost(&mut self) {
        self.answers_are_lost = true;
    }

    /// Records the event if it is a milestone.
    pub(crate) fn hear(&mut self, _node: NodeId, event: &Event, table: &dyn Fn(u32) -> Option<String>) {
        let Some(region) = event.region().filter(|region| *region != RegionId::META) else { return };
        if let Some(name) = table(region.table().0) {
            self.tables.insert(region.table().0, name);
        }
        match (event, self.tables.get(&region.table().0)) {
            (Event::RoundStarted { view, .. }, _) => self.views.entry(view.clone()).or_default().is_read = true,
            (Event::ViewReady { .. }, Some(name)) => self.views.entry(name.clone()).or_default().is_ready = true,
            (Event::ViewFailed { .. }, Some(name)) => self.views.entry(name.clone()).or_default().has_failed = true,
            _ => {}
        }
        let milestones = self.regions.entry(region).or_default();
        match event {
            Event::FlushFinished { .. } => milestones.flushes += 1,
            Event::ReplicaOpened { replica, flushed, .. } => {
                if !self.known.insert(*replica) {
                    milestones.opened += 1;
                }
                self.next.insert(*replica, flushed.map_or(0, |flushed| flushed.index + 1));
            }
            Event::SnapshotInstalled { replica, last, .. } => {
                self.snapshots += 1;
                self.next.insert(*replica, last.index + 1);
            }
            Event::Applied { replica, log_id, .. } => {
                if let Some(next) = self.next.remove(replica) {
                    self.resumed_elsewhere += u64::from(next != log_id.index);
                }
            }
            Event::WriteRepeated { .. } => self.repeated += 1,
            _ => {}
        }
    }

    /// The lines to review.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (came, times) in self.steps.iter().flat_map(|(_, outcomes)| outcomes) {
            let times = if *times == 1 { "" } else { " (many times)" };
            lines.push(format!("step: {came}{times}"));
        }
        for (name, fault) in &self.faults {
            lines.push(format!("fault {name}: {}", fault.what));
            lines.extend(fault.hit.iter().map(|hit| format!("  {hit}")));
        }
        if self.answers_are_lost {
            lines.push(format!("resent writes that were recognized as duplicates: {}", many(self.repeated)));
        }
        if self.snapshots > 0 {
            lines.push(format!("snapshots installed: {}", many(self.snapshots)));
        }
        if self.snapshots > 0 || self.regions.values().any(|milestones| milestones.opened > 0) {
            let always = if self.resumed_elsewhere == 0 { "yes" } else { "no" };
            lines.push(format!("each replica applied its log from the entry after its files: {always}"));
        }
        for (name, view) in &self.views {
            lines.push(format!("view {name}"));
            lines.extend(view.lines().into_iter().map(|line| format!("  {line}")));
        }
        for (region, milestones) in &self.regions {
            let Some(table) = self.tables.get(&region.table().0) else { continue };
            lines.push(format!("region {table}/{}", region.number()));
            lines.extend(milestones.lines().into_iter().map(|line| format!("  {line}")));
        }
        lines
    }
}

impl ViewStory {
    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.is_read {
            lines.push("its fill began".to_string());
        }
        if let Some(at_position) = self.resumed {
            lines.push(format!("its fill resumed at the stored position: {}", if at_position { "yes" } else { "no" }));
        }
        if self.is_ready {
            lines.push("became ready".to_string());
        }
        if self.has_failed {
            lines.push("failed".to_string());
        }
        lines
    }
}

impl Milestones {
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("flushed: {}", many(self.flushes))];
        if self.opened > 0 {
            lines.push(format!("replicas reopened: {}", many(self.opened)));
        }
        lines
    }
}

/// 0, 1 or many: more would record the scheduler.
fn many(count: u64) -> &'static str {
    match count {
        0 => "0",
        1 => "1",
        _ => "many",
    }
}

#[cfg(test)]
mod tests {
    use engine::types::{Incarnation, LogId, Sequence, TableId};

    use super::*;

    const REPLICA: ReplicaId = ReplicaId(31);

    fn region() -> RegionId {
        RegionId::new(TableId(7), 2)
    }

    fn id(index: u64) -> LogId {
        LogId { term: 3, index }
    }

    fn applied(index: u64) -> Event {
        Event::Applied {
            region: region(),
            replica: REPLICA,
            incarnation: Incarnation(1),
            log_id: id(index),
            command: Default::default(),
            outcome: Default::default(),
            sequence: Sequence(0),
            digest: 0,
        }
    }

    fn told(events: &[Event]) -> Vec<String> {
        let mut story = Story::default();
        for event in events {
            story.hear(NodeId(1), event, &|_| Some("flights".to_string()));
        }
        story.lines()
    }

    #[test]
    fn a_replica_that_goes_on_elsewhere_than_its_files_end_is_told() {
        let flushed = |upto| Event::ReplicaOpened {
            region: region(),
            replica: REPLICA,
            flushed: upto,
            flushed_sequence: Sequence(4),
        };
        let right = [flushed(None), applied(0), flushed(Some(id(9))), applied(10), applied(11)];
        assert_eq!(
            told(&right),
            [
                "each replica applied its log from the entry after its files: yes",
                "region flights/2",
                "  flushed: 0",
                "  replicas reopened: 1"
            ]
        );
        let first = [flushed(None), applied(0)];
        for wrong in [[flushed(Some(id(9))), applied(9)], [flushed(None), applied(1)]] {
            assert_eq!(
                told(&[first.clone(), wrong].concat())[0],
                "each replica applied its log from the entry after its files: no"
            );
        }
    }

    #[test]
    fn what_becomes_of_a_view_is_told() {
        let mut story = Story::default();
        let replica = REPLICA;
        let (feeder, place) = (RegionId::new(TableId(1), 0), region());
        let round =
            Event::RoundStarted { region: feeder, replica, view: "v".into(), leg: 0, round: 1, upto: Sequence(3) };
        for event in [round, Event::ViewReady { region: place, replica }] {
            story.hear(NodeId(1), &event, &|id| Some(if id == 7 { "v" } else { "t" }.to_string()));
        }
        let lines = |story: &Story| -> Vec<String> {
            story
                .lines()
                .into_iter()
                .skip_while(|line| line != "view v")
                .take_while(|line| !line.contains("region"))
                .collect()
        };
        assert_eq!(lines(&story), ["view v", "  its fill began", "  became ready"]);
        story.resumed(place, true);
        assert_eq!(lines(&story)[2], "  its fill resumed at the stored position: yes");
        story.resumed(place, false);
        story.resumed(place, true);
        assert_eq!(lines(&story)[2], "  its fill resumed at the stored position: no");
    }

    #[test]
    fn steps_stand_in_the_order_of_the_scenario_and_faults_by_name() {
        let mut story = Story::of([4, 20]);
        story.step(20, "load: 5 rows".into());
        story.step(4, "CREATE TABLE t: done".into());
        story.step(20, "load: 5 rows".into());
        story.fault("lights out", "power loss".into(), Some("t/1: rows unacknowledged".into()));
        story.fault("lights out", "power loss".into(), Some("t/0: rows unacknowledged".into()));
        assert_eq!(
            story.lines(),
            [
                "step: CREATE TABLE t: done",
                "step: load: 5 rows (many times)",
                "fault lights out: power loss",
                "  t/0: rows unacknowledged",
                "  t/1: rows unacknowledged"
            ]
        );
    }
}
