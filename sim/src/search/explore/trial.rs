//! The trials of one seed: its plan with one or two more faults, each at a point.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use super::points;
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind};
use crate::outcome::injected::{Point, Source};
use crate::outcome::report::Report;
use crate::plan::{At, Branch, Leeway, Origin};
use crate::run::fork::Fork;
use crate::scenario::build;
use crate::scenario::fault::storm::{FaultDraw, StormKind};
use crate::scenario::fault::{Death, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, Profile, SlowLink};
use crate::scenario::period::Period;
use crate::scenario::target::{Regions, Target};
use crate::sweep::batch::Snapshots;
use crate::sweep::seeds::Shard;
use crate::sweep::{Case, Sweep};

/// A node that is down for this long is back before an election.
const SHORT_OUTAGE: Period = Period::ms(300);

/// A fault that an exploration injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrialFault {
    /// The node of the point loses power.
    PowerLoss,
    /// The process of that node dies.
    Crash,
    /// A leader hands its region over.
    TransferLeader,
    /// Every call to the node's disk hangs.
    HungDisk,
    /// The node's round trips take most of an election timeout.
    SlowLink,
    /// The link to one other node is cut.
    CutLink,
    /// A fault of this kind on the node, drawn as in a storm.
    Drawn(StormKind),
}

/// What is explored.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The faults that each point gets.
    pub kinds: Vec<TrialFault>,
    /// How long a node stays down. None: either shorter or longer than an election, drawn for each trial.
    pub restart_after: Option<Period>,
    /// Whether points outside of fills count too. They always do in a run without a fill.
    pub whole_run: bool,
    /// The part of the first faults' points that is explored here.
    pub shard: Option<Shard>,
}

/// One run: a fault, and perhaps an earlier one whose recovery it interrupts.
#[derive(Clone, Debug)]
pub(crate) struct Trial {
    first: Option<Injection>,
    last: Injection,
}

#[derive(Clone, Debug)]
struct Injection {
    kind: TrialFault,
    place: Arc<Place>,
}

/// What a trial keeps of a point.
#[derive(Debug)]
struct Place {
    number: u64,
    node: u64,
    what: String,
    /// The region whose leadership moves here, if any.
    region: Option<Regions>,
}

/// The trials at some points.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// Each trial with its class: the faults, the kind of the point, and the states of its node.
    pub trials: Vec<(String, Trial)>,
    /// The number of points that have a trial.
    pub points: u64,
    /// The number of those that have none.
    pub pruned: u64,
}

/// What the run of a trial has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It passed or failed.
    Checked,
    /// It ended early, at a step that the fault may legally break.
    Inconclusive,
    /// It passed, but its last fault had no effect.
    WithoutEffect,
}

/// Makes the trials of one seed of one scenario.
#[derive(Debug)]
pub(crate) struct Explorer<'a> {
    base: Case<'a>,
    settings: Settings,
}

impl TrialFault {
    /// The faults that each point gets unless others are named.
    pub const DEFAULT: [TrialFault; 3] = [TrialFault::PowerLoss, TrialFault::Crash, TrialFault::TransferLeader];

    /// The faults with a draw of their own, and then every other kind of storm. A disk that lies may lose any row.
    pub fn all() -> &'static [TrialFault] {
        static ALL: LazyLock<Vec<TrialFault>> = LazyLock::new(|| {
            use TrialFault::*;
            let own = [TrialFault::DEFAULT, [HungDisk, SlowLink, CutLink]].concat();
            let drawn = StormKind::ALL.iter().copied().filter(|kind| *kind != StormKind::LyingDisk).map(Drawn);
            own.iter().copied().chain(drawn.filter(|kind| own.iter().all(|it| it.verb() != kind.verb()))).collect()
        });
        &ALL
    }

    /// Its name in `--faults`.
    pub fn verb(self) -> &'static str {
        match self {
            TrialFault::PowerLoss => "power_loss",
            TrialFault::Crash => "crash",
            TrialFault::TransferLeader => "transfer_leader",
            TrialFault::HungDisk => "hung_disk",
            TrialFault::SlowLink => "slow_link",
            TrialFault::CutLink => "cut_link",
            TrialFault::Drawn(kind) => StormKind::WORDS[kind as usize],
        }
    }

    /// Whether it lasts to the end of the run.
    fn stays(self) -> bool {
        matches!(self, TrialFault::HungDisk | TrialFault::SlowLink | TrialFault::CutLink)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { kinds: TrialFault::DEFAULT.to_vec(), restart_after: None, whole_run: false, shard: None }
    }
}

impl Trial {
    /// The number of its faults.
    pub(crate) fn depth(&self) -> usize {
        self.injections().count()
    }

    /// Identifies the point of its last fault. The numbers of points are those of the run with the first fault.
    pub(crate) fn last_point(&self) -> (Option<(u64, TrialFault)>, u64) {
        (self.first.as_ref().map(|first| (first.place.number, first.kind)), self.last.place.number)
    }

    /// A line for each fault, such as `crash at point 17: n2 before fsync of log segment`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |Injection { kind, place }: &Injection| {
            format!("{} at point {}: n{} {}", kind.verb(), place.number, place.node, place.what)
        };
        self.injections().map(line).collect()
    }

    /// The point of its first fault. Up to there it equals the run without a fault.
    pub(crate) fn first_point(&self) -> u64 {
        self.first.as_ref().unwrap_or(&self.last).place.number
    }

    fn injections(&self) -> impl Iterator<Item = &Injection> {
        self.first.iter().chain([&self.last])
    }
}

impl<'a> Explorer<'a> {
    /// Explores `base`. A generated scenario holds under any fault, so only a written one is [relaxed](crate::plan::relax).
    pub(crate) fn of(mut base: Case<'a>, settings: Settings) -> Explorer<'a> {
        if base.plan.origin != Origin::Generated {
            base.plan.relax();
            base.variant = Some("base".to_string());
        }
        base.snapshots = Snapshots::Ignore;
        Explorer { base, settings }
    }

    /// Applies the sweep's `--allow slow`.
    pub(crate) fn with_overtime_of(mut self, sweep: &Sweep<'_>) -> Explorer<'a> {
        sweep.allow_slow(&mut self.base);
        self
    }

    /// The case of a trial, or without one the case that has no further fault.
    pub(crate) fn case_of(&self, trial: Option<&Trial>) -> Case<'a> {
        let mut case = self.base.clone();
        if let Some(trial) = trial {
            case.plan.branches.extend(self.fork(trial).branches);
            let names = trial.injections().map(|one| format!("{}-{}", one.kind.verb(), one.place.number));
            case.variant = Some(names.collect::<Vec<_>>().join("-"));
        }
        case
    }

    /// A trial as a fork of the case that has no further fault.
    pub(crate) fn fork(&self, trial: &Trial) -> Fork {
        let branches = trial.injections().map(|injection| self.branch(injection)).collect();
        Fork { branches, ..Fork::at(At::Point(trial.first_point())) }
    }

    /// The trials with one fault, from the points of the run without any.
    pub(crate) fn first_trials(&self, points: &[Point]) -> Found {
        let is_whole = self.settings.whole_run || !points.iter().any(|point| point.scene.in_fill);
        let points: Vec<&Point> = points.iter().filter(|point| is_whole || point.scene.in_fill).collect();
        self.trials(&points, None, self.settings.shard)
    }

    /// The trials with a second fault, from the points of the run of `trial`.
    pub(crate) fn second_trials(&self, trial: &Trial, points: &[Point]) -> Found {
        let Injection { kind, place } = &trial.last;
        let victim = (*kind != TrialFault::TransferLeader).then_some(place.node);
        let points: Vec<&Point> = points::recovery(points, place.number, victim).iter().collect();
        self.trials(&points, Some(&trial.last), None)
    }

    /// Makes the report of a run that is vacuous or inconclusive a pass, and names the points in that of a failure.
    pub(crate) fn assess(&self, trial: Option<&Trial>, report: &mut Report) -> Verdict {
        let is_inconclusive = Leeway(&self.case_of(trial).plan).is_inconclusive(report);
        if is_inconclusive || report.outcome == Outcome::Vacuous {
            report.excuse();
        }
        if is_inconclusive {
            return Verdict::Inconclusive;
        }
        let Some(trial) = trial else { return Verdict::Checked };
        if report.outcome != Outcome::Pass {
            report.failure.get_or_insert_default().evidence.splice(0..0, trial.lines());
            return Verdict::Checked;
        }
        let source = Source::Branch(self.base.plan.branches.len() + trial.depth());
        let has_hit = report.faults.iter().any(|fault| fault.source == source && fault.hit);
        if has_hit { Verdict::Checked } else { Verdict::WithoutEffect }
    }

    /// Whether the last fault of a passed trial met no work. The account lists a branch's fault only then.
    pub(super) fn was_idle(&self, trial: &Trial, report: &Report) -> bool {
        let source = Source::Branch(self.base.plan.branches.len() + trial.depth());
        report.outcome == Outcome::Pass && report.checks.has(&Demand::new(Kind::Fault, source))
    }

    fn trials(&self, points: &[&Point], first: Option<&Injection>, shard: Option<Shard>) -> Found {
        let mut found = Found::default();
        // A transfer takes effect a moment after its point. So a region is moved only once in each millisecond.
        let mut moved: BTreeSet<(u64, &str)> = BTreeSet::new();
        let mut turns = [0_u64; 2];
        for (point, is_distinct) in points.iter().copied().zip(points::distinct(points)) {
            let regions = &point.scene.regions;
            let in_turn = regions.iter().cycle().skip(point.number as usize % regions.len().max(1)).take(regions.len());
            let region =
                in_turn.filter(|_| is_distinct).find(|region| moved.insert((point.at_us / 1000, region.as_str())));
            let region: Option<Regions> = region.and_then(|region| region.parse().ok());
            // Two faults that stay could take the majority.
            let is_sick = first.is_some_and(|first| first.kind.stays());
            let applies = |kind: &TrialFault| {
                is_distinct && (!kind.stays() || !is_sick) && (*kind != TrialFault::TransferLeader || region.is_some())
            };
            let kinds: Vec<TrialFault> = self.settings.kinds.iter().copied().filter(applies).collect();
            // Pruned points are dealt out to the shards too, so that their counts add up.
            let turn = &mut turns[usize::from(kinds.is_empty())];
            *turn += 1;
            if shard.is_some_and(|shard| *turn % shard.of != shard.part % shard.of) {
                continue;
            }
            if kinds.is_empty() {
                found.pruned += 1;
                continue;
            }
            found.points += 1;
            let place = Arc::new(Place { number: point.number, node: point.node, what: point.what.clone(), region });
            let after = first.map_or("", |first| first.kind.verb());
            for kind in kinds {
                let class = format!("{after}/{}/{}/{}", kind.verb(), point.what, point.scene.states.join(","));
                found
                    .trials
                    .push((class, Trial { first: first.cloned(), last: Injection { kind, place: place.clone() } }));
            }
        }
        found
    }

    fn branch(&self, Injection { kind, place }: &Injection) -> Branch {
        let plan = &self.base.plan;
        let is_short = Draws::new(plan.seed).chance(format_args!("explore/{}/{}", kind.verb(), place.number), 0.5);
        let drawn = if is_short { SHORT_OUTAGE } else { Period::ms(2 * plan.cluster.options.election_max_ms) };
        let restart_after = Some(self.settings.restart_after.unwrap_or(drawn));
        let death = Death { target: Target::Node(place.node as u32), restart_after };
        let fault = match kind {
            TrialFault::HungDisk => {
                let stall = build::disk(death.target, FileClass::Any, DiskOp::Any, DiskEffect::Stall);
                Some(Fault::Disk(DiskFault { times: None, ..stall }))
            }
            TrialFault::SlowLink => {
                let latency = build::millis(plan.cluster.options.election_min_ms * 2 / 5);
                Some(Fault::Link(SlowLink { latency, ..build::link(death.target, Direction::Both, None) }))
            }
            TrialFault::CutLink => {
                let others: Vec<u32> = (1..=plan.cluster.nodes).filter(|node| u64::from(*node) != place.node).collect();
                let other = Draws::new(plan.seed).pick(format_args!("explore/cut/{}", place.number), &others);
                let (from, direction) = (vec![death.target], Direction::Both);
                other.map(|other| Fault::Partition { from, to: vec![Target::Node(*other)], direction, lasts: None })
            }
            // A node that never returns would make a later fault take the majority.
            TrialFault::Drawn(StormKind::Wipe) => Some(Fault::Wipe(death)),
            TrialFault::Drawn(kind) => {
                let (name, draws) = (&format!("explore/{kind}/{}", place.number), &Draws::new(plan.seed));
                FaultDraw { name, target: death.target, nodes: plan.cluster.nodes, profile: Profile::Default, draws }
                    .fault(*kind)
            }
            TrialFault::PowerLoss => Some(Fault::PowerLoss(death)),
            TrialFault::Crash => Some(Fault::Crash(death)),
            TrialFault::TransferLeader => {
                place.region.clone().map(|region| Fault::TransferLeader { region, to: None, back_after: None })
            }
        };
        let repairable = matches!(kind, TrialFault::Drawn(kind) if kind.is_damage());
        Branch { fault, repairable, ..Branch::at(At::Point(place.number)) }
    }
}
