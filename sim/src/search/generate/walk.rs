//! The random walk: it draws what a run is like, then takes one action after the other and writes down its steps.
//!
//! The walk keeps the catalog certain. A statement that changes it is resent until it succeeds ([`Walk::define`]). Every other
//! statement may be sent by any client, in the background or with a short deadline, and lists its legal errors ([`Walk::send`]).

use std::collections::BTreeSet;

use super::actions::{ACTIONS, Act, Row};
use super::actions::{Deed, Feature};
use super::activities::recipe;
use super::ages::{self};
use super::backdrop::{Backdrop, Running};
use super::catalog::{Catalog, Relation};
use super::clients::Clients;
use super::cost::HEAVY_PERCENT;
use super::dice::Dice;
use super::drills::{self, Deal};
use super::faults::Faults;
use super::focus::Focus;
use super::options::Settings;
use super::overlaps::Goal;
use super::pairs::Pair;
use super::script::{FORGOTTEN, RACED};
use super::sources::Source;
use super::{environment, topics};
use crate::scenario::fault::Fault;
use crate::scenario::period::Period;
use crate::scenario::target::Target;
use crate::scenario::{Action, Scenario, Statement};

/// The walk stops when it has about this many steps.
const STEPS: (u64, u64) = (10, 40);

/// How many episodes an ordinary walk takes, with the weights.
const EPISODES: &[(usize, u64)] = &[(0, 3), (1, 5), (2, 2)];

/// A drill is drawn again until it can take its action. The most demanding one can in about a tenth of its draws.
const DRILL_DRAWS: u64 = 1_000;

/// The percentage of actions that are taken twice on one table or view. The second time meets what the first has left.
const REPEAT_PERCENT: u64 = 15;

/// Statements that run in the background at most.
const STARTED_MAX: usize = 4;

/// What the values and keys of a run are like.
#[derive(Debug)]
pub(super) struct Data {
    /// Row numbers run from `first` to `first + rows - 1`.
    pub first: i64,
    pub rows: u64,
    /// How many of each type's values are used.
    pub values: usize,
    /// The percentage of fields whose values seldom collide.
    pub wide_percent: u64,
    /// Tables have a short TTL, and their rows expire during the run.
    pub has_expiry: bool,
    pub null_percent: u64,
    /// The percentage of columns with extreme values.
    pub extreme_percent: u64,
}

pub(super) struct Walk {
    pub dice: Dice,
    pub focus: &'static Focus,
    pub is_drill: bool,
    pub goal: Option<Goal>,
    pub pair: Option<Pair>,
    pub backdrop: Option<Backdrop>,
    /// The backdrop, from its start to its release.
    pub running: Option<Running>,
    /// No bound on the cost applies.
    pub is_heavy: bool,
    /// Actions send only their own statements, each after the last one's answer, and inject no fault.
    pub is_terse: bool,
    /// The table or view that actions prefer.
    pub subject: Option<String>,
    pub nodes: u64,
    /// Most regions have one replica.
    pub is_single: bool,
    /// The replicas of most regions otherwise.
    pub usual_replicas: u64,
    pub settings: Settings,
    pub data: Data,
    pub catalog: Catalog,
    pub clients: Clients,
    pub faults: Faults,
    pub source: Option<Source>,
    pub steps: Vec<Action>,
    /// Everything but the steps.
    pub scenario: Scenario,
    pub features: BTreeSet<String>,
    /// A change of the catalog runs in the background.
    pub is_racing: bool,
    /// A table has taken the name of a dropped one.
    pub has_reused_a_name: bool,
    /// The nodes that have a fault without an end.
    pub outages: Vec<u32>,
    /// The walk cannot know the answers of its statements, so each step accepts any.
    pub is_loose: bool,
    /// The tables of a loose run that are not in the catalog.
    pub spread_tables: Vec<String>,
    /// The actions of this run with their weights.
    actions: Vec<(Deed, u64)>,
    /// The actions that the run takes in any case, until it has.
    episodes: Vec<Deed>,
    /// The percentage of catalog changes that other statements overlap.
    overlap_percent: u64,
    /// The indexes of the steps that were started and not joined.
    started: Vec<usize>,
    names: u64,
}

impl Walk {
    /// The finished walk of a seed.
    pub(super) fn of(seed: u64) -> Walk {
        let deal = drills::deal(&Dice::new(seed));
        Walk::dealt(seed, deal).unwrap_or_else(|| unreachable!("no run allows {deal:?}"))
    }

    /// The finished walk of a seed for one kind of run. `None`: no draw allows its drill.
    pub(super) fn dealt(seed: u64, deal: Deal) -> Option<Walk> {
        let mut dice = Dice::new(seed);
        for _ in 0..DRILL_DRAWS {
            let mut walk = Walk::new(dice, deal);
            if deal.is_drill_of(Deed::Large) {
                walk.cross_a_threshold();
                walk.add_ending();
                return Some(walk);
            }
            walk.begin(deal);
            match deal.drill {
                None => walk.wander(),
                // The table, the options or the faults do not allow the action. The next draws give other ones.
                Some(drill) if !walk.run_drill(drill) => {
                    dice = walk.dice;
                    continue;
                }
                Some(_) => {}
            }
            walk.release_backdrop();
            if walk.is_loose {
                walk.join_all();
                walk.bound_pieces();
                walk.add_consistent_reads(seed);
                walk.end_loosely();
                return Some(walk);
            }
            walk.add_view_index(seed);
            walk.add_sink(seed);
            walk.add_split(seed);
            walk.add_unique_index(seed);
            walk.end();
            walk.bound_pieces();
            walk.add_consistent_reads(seed);
            walk.add_slow_cpus(seed);
            walk.add_drawn_fault(seed);
            walk.add_clean_stop(seed);
            walk.aim_at_rare_requests(seed);
            walk.add_script(seed);
            return Some(walk);
        }
        None
    }

    fn new(dice: Dice, deal: Deal) -> Walk {
        let Deal { focus, drill, goal, pair } = deal;
        let has_expiry = dice.percent(12);
        let mut settings = match deal.is_drill_of(Deed::Large) {
            true => Settings::for_large_tables(&dice),
            false if pair.is_some() || deal.is_drill_of(Deed::OldRoutes) => Settings::for_pairs(&dice),
            false => Settings::draw(&dice, focus, has_expiry),
        };
        if let Some(goal) = goal {
            settings.fix(recipe(goal.activity).options);
        }
        if deal.is_drill_of(Deed::Age) {
            ages::set_options(&mut settings);
        }
        let (nodes, is_single) = deal.cluster(&dice);
        let backdrop = Backdrop::draw(&dice, deal, is_single, &mut settings);
        let mut scenario = Scenario::blank(nodes as u32);
        scenario.cluster.environment = environment::draw(&dice, deal, nodes);
        environment::raise_timeouts(&mut settings, scenario.cluster.environment);
        let is_wide = dice.percent(if focus.is_view_logic() && drill.is_none() { 40 } else { 8 });
        let data = Data {
            first: dice.pick(&[0, 0, -3, 250]),
            rows: dice.pick(match is_wide {
                true => &[16, 24, 32, 48],
                false if drill.is_some() => &[3, 6, 6, 8, 12],
                // A fill can be interrupted only if it has several pages.
                false if focus.is_on(&topics::VIEW_FILL) => &[6, 12, 16, 24, 32],
                false => &[3, 6, 8, 8, 12, 12, 16, 24, 32],
            }),
            wide_percent: if is_wide { 65 } else { 0 },
            has_expiry,
            values: dice.pick(&[1, 2, 2, 3, 4, 8]),
            null_percent: dice.pick(&[0, 15, 30, 50]),
            extreme_percent: dice.pick(&[0, 0, 30, 80]),
        };
        let episodes = match drill {
            Some(_) if deal.is_drill_of(Deed::Large) => Vec::new(),
            Some(drill) => vec![drill.action],
            None => dice.shuffled(focus.episodes.to_vec()).into_iter().take(dice.weighted(EPISODES)).collect(),
        };
        if episodes.contains(&Deed::TakeTurns) {
            settings.keep_few_sessions(&dice);
        }
        let mut actions = vec![(Deed::Insert, 1)];
        actions.extend(episodes.iter().map(|deed| (*deed, 1)));
        for Row { deed, percent, weight, .. } in ACTIONS {
            let (percent, weight) = match focus.actions {
                [] => (*percent, *weight),
                named if named.contains(deed) => (75, 5 + weight),
                _ if *percent == 100 => (100, 2 * weight),
                _ => (2 * percent / 3, *weight),
            };
            if dice.percent(percent) {
                actions.push((*deed, weight * dice.pick(&[1_u64, 1, 2, 5])));
            }
        }
        Walk {
            clients: Clients::draw(&dice, nodes, &settings),
            faults: Faults::draw(&dice, focus, nodes, is_single, &settings),
            overlap_percent: if settings.forget_results() { 0 } else { dice.pick(&[0, 0, 30, 70]) },
            is_heavy: dice.percent(HEAVY_PERCENT),
            usual_replicas: nodes.min(3),
            is_terse: false,
            subject: None,
            goal,
            pair,
            backdrop,
            running: None,
            dice,
            focus,
            is_drill: drill.is_some(),
            nodes,
            is_single,
            settings,
            data,
            catalog: Catalog::default(),
            source: None,
            steps: Vec::new(),
            scenario,
            outages: Vec::new(),
            is_loose: false,
            spread_tables: Vec::new(),
            features: BTreeSet::new(),
            is_racing: false,
            has_reused_a_name: false,
            actions,
            episodes,
            started: Vec::new(),
            names: 0,
        }
    }

    fn begin(&mut self, deal: Deal) {
        if let Some(goal) = self.goal {
            self.leave_faults_to(goal);
        }
        if deal.is_drill_of(Deed::Quorums) {
            self.leave_faults_to_quorums();
        }
        if self.pair.is_some() {
            self.leave_faults_to_pair();
        }
        if deal.is_drill_of(Deed::OldRoutes) {
            self.leave_faults_to_pair();
            // A table on all nodes would forbid their removal.
            self.usual_replicas = 3;
        }
        self.create_users();
        let needs_source = deal.is_drill_of(Deed::Source) || self.goal.is_some_and(Goal::needs_source);
        if needs_source {
            self.add_source();
        }
        if !needs_source || self.goal.is_some_and(Goal::needs_table) {
            self.create_table();
            self.first_rows();
        }
        if !self.is_drill {
            self.add_workload();
            if self.has_action(Deed::Source) {
                self.add_source();
            }
        }
        if !self.faults.only_intrude {
            self.lasting_faults();
            self.scattered_disk_errors();
        }
        // Then the work that a crash interrupts is resumed under other limits.
        if !self.settings.change_timing() && self.dice.percent(65) {
            self.change_options();
        }
    }

    fn wander(&mut self) {
        let more = if self.focus.is_view_logic() { 10 } else { 0 };
        self.act_briefly(2);
        self.start_backdrop();
        let mut length = self.steps.len() + (more + self.dice.range(STEPS.0, STEPS.1)) as usize;

        // Other fills start after more history, and with steps left to overlap them.
        let mut fills: Vec<(usize, Act)> = Vec::new();
        let (views, indexes) = self.focus.fill_percents;
        for (percent, action) in [(views, Walk::create_view as Act), (indexes, Walk::create_index as Act)] {
            if self.dice.percent(self.beside_backdrop(percent)) {
                fills.push((self.dice.range(0, length as u64 / 2) as usize, action));
            }
        }
        if self.focus.is_view_logic() {
            fills.extend([(0, Walk::create_view as Act); 2]);
        }
        let episode_at = self.dice.range(0, 3 * length as u64 / 4 / self.episodes.len().max(1) as u64) as usize;
        while (self.steps.len() < length && !self.is_over_budget()) || !fills.is_empty() {
            match fills.iter().position(|(at, _)| *at <= self.steps.len() || self.is_over_budget()) {
                Some(due) => _ = (fills.remove(due).1)(self),
                None if self.steps.len() >= episode_at && self.take_episode() => {}
                None => self.act(false),
            }
            length += self.after_action();
        }
    }

    /// Injects the faults that follow an action, and lets rows expire. Returns how many steps the stutter took.
    pub(super) fn after_action(&mut self) -> usize {
        self.between_actions();
        if self.data.has_expiry && self.dice.percent(30) {
            self.sleep(self.dice.range(200, 1_200));
        }
        let before = self.steps.len();
        self.stutter();
        let stuttered = self.steps.len() - before;
        if self.started.len() > STARTED_MAX || self.dice.percent(30) {
            self.join_all();
        }
        stuttered
    }

    fn end(&mut self) {
        self.join_all();
        self.keep_a_view();
        self.last_faults();
        self.finish_source();
        if self.outages.is_empty() {
            self.replace_a_node();
            if !self.leave_fills_to_a_majority() {
                self.finish_fills();
            }
        } else {
            self.finish_fills();
            self.remove_a_sick_node();
        }
        self.add_ending();
    }

    fn finish_fills(&mut self) {
        for job in self.catalog.jobs.clone().into_iter().filter(|job| !job.is_ready || job.is_paused) {
            self.wait_for(&job);
        }
        self.join_all();
        if self.dice.percent(5) {
            self.check_fill();
        }
        let feeder = self.relation(|table| table.is_writable() && !self.catalog.readers(&table.name).is_empty());
        if let Some(feeder) = feeder.filter(|_| self.dice.percent(if self.focus.is_view_logic() { 50 } else { 10 })) {
            self.drain(&feeder);
            self.join_all();
        }
    }

    /// Takes one action of this run. With `keeps_catalog`, one that changes no definition.
    pub(super) fn act(&mut self, keeps_catalog: bool) {
        for _ in 0..20 {
            let deed = self.dice.weighted(&self.actions);
            if keeps_catalog && !deed.row().keeps_catalog {
                continue;
            }
            let repeats = self.subject.is_none() && self.dice.percent(REPEAT_PERCENT);
            let is_taken = if repeats { self.take_twice(deed) } else { self.take(deed) };
            if is_taken {
                return;
            }
        }
        self.idle();
    }

    /// Takes an action that prefers this table or view.
    pub(super) fn act_on(&mut self, relation: &Relation, action: Act) -> bool {
        let subject = self.subject.replace(relation.name.clone());
        let is_taken = action(self);
        self.subject = subject;
        is_taken
    }

    fn take_twice(&mut self, deed: Deed) -> bool {
        self.subject = self.relation(|_| true).map(|relation| relation.name);
        let is_taken = self.take(deed);
        if is_taken && self.take(deed) {
            self.note("repeated", deed.name());
        }
        self.subject = None;
        is_taken
    }

    /// In `percent` of the calls, whether an action does more than its own statement needs.
    pub(super) fn adds(&self, percent: u64) -> bool {
        !self.is_terse && self.dice.percent(percent)
    }

    pub(super) fn is_large(&self) -> bool {
        self.has(Feature::LargeTable)
    }

    /// Takes one of the run's remaining episodes, if the catalog allows one now.
    fn take_episode(&mut self) -> bool {
        let taken = self.episodes.clone().into_iter().position(|deed| self.take(deed));
        taken.map(|at| self.episodes.remove(at)).is_some()
    }

    /// Takes the action, if the catalog allows it now.
    pub(super) fn take(&mut self, deed: Deed) -> bool {
        let is_filling = self.is_filling();
        let first = self.steps.len();
        if !(deed.row().act)(self) {
            return false;
        }
        self.use_novelty(first);
        self.mark(Feature::Took(deed));
        if is_filling {
            self.note("during fill", deed.name());
        }
        true
    }

    /// Whether this run may take the action.
    pub(super) fn has_action(&self, deed: Deed) -> bool {
        self.actions.iter().any(|(own, _)| *own == deed)
    }

    /// Whether a fill is probably running.
    fn is_filling(&self) -> bool {
        let mut open = self.catalog.jobs.iter().filter(|job| !job.is_ready);
        open.any(|job| job.is_paused || job.is_limited || self.steps.len() < job.since + 3)
    }

    pub(super) fn idle(&mut self) -> bool {
        let ms = self.dice.pick(&[5, 30, 150, 600, 1_200, 3_000]);
        self.sleep(ms);
        true
    }

    /// Sends a statement that changes the catalog. The caller has already changed the walk's catalog.
    pub(super) fn define(&mut self, statement: Statement) {
        if self.settings.forget_results() {
            self.join_all();
        }
        for at in &self.started {
            if let Action::Sql(started) = &mut self.steps[*at] {
                *started = std::mem::take(started).or(RACED);
            }
        }
        if self.is_racing || !self.adds(self.overlap_percent) {
            return self.push(statement);
        }
        let name = self.name("s");
        self.steps.push(Action::Sql(Statement { start: Some(name.clone()), ..statement }));
        self.note("client", "overlaps a definition");
        self.is_racing = true;
        self.short_sleep();
        self.act(true);
        self.is_racing = false;
        self.steps.push(Action::Join(name));
    }

    /// Appends the statement as it is. A fault that was aimed at it is injected while it runs.
    pub(super) fn push(&mut self, statement: Statement) {
        // Another frontend may still write to the dropped table. If its connection breaks, it cannot learn what became of that write.
        let may_be_misled = self.has_reused_a_name && statement.client.is_some() && statement.is_write();
        // A write that must read a file is refused by the region that cannot, and applied by the others. If the refusal follows an
        // attempt without an answer, the outcome is unknown.
        let may_be_split = self.faults.fail_reads() && statement.is_write();
        let mut statement = statement.or_if(may_be_misled || may_be_split, FORGOTTEN);
        let Some(relation) = self.faults.interrupts.take().filter(|_| !self.is_terse) else {
            self.started.extend(statement.start.is_some().then_some(self.steps.len()));
            return self.steps.push(Action::Sql(statement));
        };
        let join = statement.start.is_none().then(|| self.name("s"));
        self.started.extend(statement.start.is_some().then_some(self.steps.len()));
        statement.start = statement.start.take().or(join.clone());
        self.steps.push(Action::Sql(statement));
        self.short_sleep();
        self.disturb(&relation);
        self.steps.extend(join.map(Action::Join));
    }

    pub(super) fn join_all(&mut self) {
        for at in std::mem::take(&mut self.started) {
            if let Action::Sql(Statement { start: Some(name), .. }) = &self.steps[at] {
                self.steps.push(Action::Join(name.clone()));
            }
        }
    }

    /// Appends a step with the fault.
    pub(super) fn inject(&mut self, fault: Fault) {
        self.note("fault", fault.verb());
        self.steps.push(Action::Fault(fault));
    }

    pub(super) fn sleep(&mut self, ms: u64) {
        self.steps.push(Action::Sleep(Period::ms(ms)));
    }

    /// Sleeps for a part of the time that a statement takes.
    pub(super) fn short_sleep(&mut self) {
        let most = self.dice.pick(&[8, 25, 80]);
        let ms = self.dice.range(1, most);
        self.sleep(ms);
    }

    /// A number that no name or column of the run has.
    pub(super) fn fresh_number(&mut self) -> u64 {
        self.names += 1;
        self.names
    }

    /// A name that the run has not used.
    pub(super) fn name(&mut self, prefix: &str) -> String {
        format!("{prefix}{}", self.fresh_number())
    }

    pub(super) fn mark(&mut self, feature: Feature) {
        self.features.insert(feature.to_string());
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature.to_string())
    }

    /// Lists a feature that only reports read.
    pub(super) fn note(&mut self, family: &str, name: &str) {
        self.features.insert(format!("{family}:{name}"));
    }

    /// A copy of a table or view that `fits`: the subject if it does.
    pub(super) fn relation(&self, fits: impl Fn(&Relation) -> bool) -> Option<Relation> {
        let subject = self.subject.as_ref().and_then(|name| self.catalog.get(name)).filter(|subject| fits(subject));
        subject.or_else(|| self.dice.any(self.catalog.relations.iter().filter(|relation| fits(relation)))).cloned()
    }

    pub(super) fn node(&self) -> u64 {
        self.dice.range(1, self.nodes)
    }

    pub(super) fn target(&self) -> Target {
        Target::Node(self.node() as u32)
    }
}
