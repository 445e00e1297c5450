//! The order in which the `progress` rules of a scenario act. Pure.
//!
//! It is the order of the file, except that a rule moves ahead of one that cannot reach its place before it. The result is
//! a total order, so rules that wait only for earlier ones cannot wait in a circle.
//!
//! Not here: what only a run shows, such as a paused fill or the region that a rule watches by default (`run::hub::turns`).
//!
//! The order of the file is impossible if the earlier rule's fill cannot begin until the later rule's fill has ended:
//!
//! * A view on a view begins when its feeder is ready.
//! * A region fills its indexes in the order of their creation.
//! * A step may wait for one view before it creates the next.
//!
//! The run's summary then says `against the order of the file`. `sim check` warns too, unless the order depends on the
//! number of rows.

pub(crate) mod hold;

use std::collections::BTreeSet;

use engine::sql::{Statement, WaitFor};

use super::progress::{FillPlace, Progress};
use super::steps::all_steps;
use super::target::Region;
use super::trigger::Trigger;
use super::{Action, Each, Rule, Step, Until};
use crate::statement::{Facts, Kind, kind, kind_by_verb, parse_on_storage};

#[derive(Default)]
pub(crate) struct Order {
    /// Indexes of rules, first to last. It omits a rule whose fill no step and no rule starts.
    sequence: Vec<usize>,
    pub conflicts: Vec<Conflict>,
}

/// A rule must act before one that the file lists first. Both are indexes of rules.
pub(crate) struct Conflict {
    pub rule: usize,
    pub overtaken: usize,
    pub why: String,
}

/// A statement that starts a fill.
struct Start {
    name: String,
    origin: Origin,
    /// The tables and views that it reads.
    feeders: BTreeSet<String>,
    is_index: bool,
    is_replacement: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Step(usize),
    Rule(usize),
}

/// A `progress` rule, and the index of the start of its fill.
#[derive(Clone, Copy)]
struct Watcher<'a> {
    index: usize,
    rule: &'a Rule,
    place: &'a FillPlace,
    start: usize,
}

struct Script<'a> {
    steps: Vec<&'a Step>,
    starts: Vec<Start>,
    watchers: Vec<Watcher<'a>>,
}

impl Start {
    fn is_split(&self) -> bool {
        !self.is_index && self.feeders.contains(&self.name)
    }
}

impl Order {
    pub(crate) fn of(steps: &[Step], rules: &[&Rule]) -> Order {
        let mut order = Order::default();
        if rules.iter().filter(|rule| matches!(rule.on, Trigger::Fill(_))).count() > 1 {
            let script = Script::new(steps, rules);
            let mut seen = BTreeSet::new();
            script.watchers.iter().for_each(|watcher| order.add(&script, *watcher, &mut seen));
        }
        order
    }

    /// The rules that act before this one.
    pub(crate) fn before(&self, rule: usize) -> &[usize] {
        &self.sequence[..self.sequence.iter().position(|other| *other == rule).unwrap_or(0)]
    }

    /// Appends the rule, after those that must precede it.
    fn add(&mut self, script: &Script<'_>, rule: Watcher<'_>, seen: &mut BTreeSet<usize>) {
        if !seen.insert(rule.index) {
            return;
        }

        for other in script.watchers.iter().copied() {
            let Some(why) = script.why_first(other, rule).filter(|_| !seen.contains(&other.index)) else { continue };
            self.add(script, other, seen);

            // Within one fill the places decide, so the file's order means nothing there.
            let is_overtaken = |one: &&Watcher<'_>| {
                one.index < other.index && !self.sequence.contains(&one.index) && !script.share_a_fill(**one, other)
            };
            let overtaken = script.watchers.iter().find(is_overtaken).map(|one| one.index);
            self.conflicts.extend(overtaken.map(|overtaken| Conflict { rule: other.index, overtaken, why }));
        }
        self.sequence.push(rule.index);
    }
}

impl<'a> Script<'a> {
    fn new(steps: &'a [Step], rules: &[&'a Rule]) -> Script<'a> {
        let mut script = Script { steps: all_steps(steps), starts: Vec::new(), watchers: Vec::new() };
        for (at, step) in script.steps.clone().into_iter().enumerate() {
            if let Action::Sql(statement) = &step.action
                && statement.error.is_none()
            {
                script.note_start(&statement.sql, Origin::Step(at));
            }
        }
        for (at, rule) in rules.iter().enumerate() {
            rule.statements().iter().for_each(|sql| script.note_start(sql, Origin::Rule(at)));
        }

        for (index, rule) in rules.iter().copied().enumerate() {
            let Trigger::Fill(place) = &rule.on else { continue };
            let starts = Vec::from_iter(script.starts.iter().enumerate().filter(|(_, one)| one.name == place.fill));
            let is_replaced = starts.len() > 1
                && starts.iter().any(|(_, one)| one.is_replacement && matches!(one.origin, Origin::Step(_)));
            let skipped = rule.fills_to_skip(is_replaced);
            script.watchers.extend(starts.get(skipped).map(|(start, _)| Watcher { index, rule, place, start: *start }));
        }
        script
    }

    fn note_start(&mut self, sql: &str, origin: Origin) {
        if kind_by_verb(sql).is_some() {
            return;
        }
        let Some(statement) = parse_on_storage(sql) else { return };
        let mut feeders = BTreeSet::from_iter(statement.relations());
        let (name, is_index, is_replacement) = match statement {
            Statement::CreateView(view) => (view.name, false, false),
            Statement::CreateIndex { name, table, .. } => {
                feeders.insert(table);
                (name, true, false)
            }
            Statement::SplitTable { name, .. } => {
                feeders.insert(name.clone());
                (name, false, false)
            }
            Statement::RefillView { name } | Statement::RepartitionView { name, .. } => (name, false, false),
            Statement::ReplaceView(view) => (view.name, false, true),
            Statement::RefillConcurrently { name, .. } => (name, false, true),
            _ => return,
        };

        // A refill names no feeder.
        if let Some(former) = self.starts.iter().rfind(|start| start.name == name && feeders.is_empty()) {
            feeders = former.feeders.clone();
        }
        self.starts.push(Start { name, origin, feeders, is_index, is_replacement });
    }

    /// Why `later` cannot reach its place until `first` has fired.
    fn why_first(&self, first: Watcher<'_>, later: Watcher<'_>) -> Option<String> {
        let (own, other) = (&self.starts[first.start], &self.starts[later.start]);
        if self.share_a_fill(first, later) {
            let why = format!("its place in that fill is before that of the rule on line {}", later.rule.line);
            return is_before(first.place.progress, later.place.progress).then_some(why);
        }
        if other.origin == Origin::Rule(first.index) {
            return Some(format!("it starts the fill of {}", other.name));
        }
        if first.start == later.start {
            let waits = stage_of(later.place).is_some_and(|stage| match stage_of(first.place) {
                Some(earlier) => earlier < stage,
                None => first.place.region.is_none() && first.rule.each.is_none(),
            });
            return waits.then(|| format!("a stage of {} is read only when it is filled", own.name));
        }

        let (Origin::Step(from), Origin::Step(to)) = (own.origin, other.origin) else { return None };
        if from > to {
            return None;
        }
        if own.is_index && other.is_index && own.feeders == other.feeders && may_share_a_region(first, later) {
            return Some(format!("a region fills the index {} before the index {}", own.name, other.name));
        }
        if !own.is_index && !other.is_index && !own.is_split() && self.watches_reader_of(later, &own.name) {
            return Some(format!("{} reads {} only when that is filled", other.name, own.name));
        }
        let step = self.steps[from + 1..=to].iter().find(|step| self.may_need(&step.action, first))?;
        Some(format!(
            "the step of {} may need {}, and the fill of {} begins no earlier",
            step.line, own.name, other.name
        ))
    }

    /// Whether both are known to fire in one fill from one region.
    fn share_a_fill(&self, one: Watcher<'_>, other: Watcher<'_>) -> bool {
        let feeders = &self.starts[one.start].feeders;
        let is_default =
            |region: &Region| matches!(region, Region::Of(table, 0) if feeders.len() == 1 && feeders.contains(table));
        let includes = |wide: Watcher<'_>, narrow: Watcher<'_>| match (&wide.rule.each, &narrow.place.region) {
            _ if wide.place.region.is_some() => wide.place.region == narrow.place.region,
            (Some(Each::RegionOf(table)), Some(Region::Of(named, _))) => table == named,
            (Some(Each::RegionOf(_)), _) => wide.rule.each == narrow.rule.each || feeders.len() == 1,
            (Some(_), _) => stage_of(narrow.place).is_none(),
            (None, Some(region)) => is_default(region),
            (None, None) => narrow.rule.each.is_none(),
        };
        one.start == other.start && (includes(one, other) || includes(other, one))
    }

    /// Whether the rule is known to watch a source that is `view`, or reads it.
    fn watches_reader_of(&self, watcher: Watcher<'_>, view: &str) -> bool {
        let mut feeders = self.starts[watcher.start].feeders.iter();
        match (&watcher.place.region, &watcher.rule.each) {
            (Some(Region::Of(table, _)), _) | (_, Some(Each::RegionOf(table))) => self.depends_on(table, view),
            (_, Some(_)) => feeders.any(|feeder| self.depends_on(feeder, view)),
            (_, None) => feeders.len() > 0 && feeders.all(|feeder| self.depends_on(feeder, view)),
        }
    }

    /// Whether `name` is `fill`, or reads it through any number of views.
    fn depends_on(&self, name: &str, fill: &str) -> bool {
        // Readers go on while their table splits.
        if self.starts.iter().any(|start| start.name == fill && start.is_split()) {
            return name == fill;
        }
        let mut readers = BTreeSet::from([fill]);
        for start in &self.starts {
            if start.feeders.iter().any(|feeder| readers.contains(feeder.as_str())) {
                readers.insert(&start.name);
            }
        }
        readers.contains(name)
    }

    /// Whether the step may wait or fail while the rule's fill is held.
    fn may_need(&self, action: &Action, held: Watcher<'_>) -> bool {
        let fill = &held.place.fill;
        match action {
            Action::Sql(statement) => self.statement_may_need(&statement.sql, fill),
            Action::Check(sql) => self.statement_may_need(sql, fill),
            Action::Wait(wait) => match &wait.until {
                Until::Ready(name) => self.depends_on(name, fill),
                Until::Fired(name) => self.watchers.iter().any(|one| one.rule.name == *name && one.start == held.start),
                Until::Leader(_) | Until::Converged(_) | Until::Up(_) => false,
                Until::Down(_) | Until::Event(_) => true,
            },
            Action::Join(name) => !self.steps.iter().any(|step| match &step.action {
                Action::Sql(one) => one.start.as_ref() == Some(name) && !self.statement_may_need(&one.sql, fill),
                Action::Load(load) => load.start.as_ref() == Some(name),
                _ => false,
            }),
            _ => false,
        }
    }

    fn statement_may_need(&self, sql: &str, fill: &str) -> bool {
        let Some(statement) = parse_on_storage(sql) else { return kind(sql) != Some(Kind::Setting) };
        if let Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Index { name, .. }, .. } = &statement {
            return self.depends_on(name, fill);
        }
        if let Statement::DropTable { name, .. } | Statement::DropView { name, .. } = &statement {
            // The feeders of an index include its table.
            return self.depends_on(fill, name) || self.depends_on(name, fill);
        }
        if let Statement::WaitFor { what: WaitFor::Table(name), .. } | Statement::SplitTable { name, .. } = &statement {
            return name == fill;
        }
        let is_split = self.starts.iter().any(|start| start.name == fill && start.is_split());
        match Facts::of(&statement) {
            Facts { kind, reads, .. } if kind.is_write() || kind == Kind::Query => {
                reads.iter().any(|name| name.starts_with("sys.") || !is_split && self.depends_on(name, fill))
            }
            Facts { kind, .. } => {
                let is_harmless = matches!(
                    kind,
                    Kind::Setting | Kind::AdminFlush | Kind::AdminCompact | Kind::AdminTransfer | Kind::WaitForSource
                );
                let refills_it = kind == Kind::Refill && self.is_refill_of(&statement, fill);
                refills_it || !(is_harmless || kind.is_create() || kind == Kind::Refill)
            }
        }
    }

    fn is_refill_of(&self, statement: &Statement, fill: &str) -> bool {
        match statement {
            Statement::RefillView { name } | Statement::RepartitionView { name, .. } => self.depends_on(fill, name),
            other => other.replaced_view().is_some_and(|name| self.depends_on(fill, name)),
        }
    }
}

impl Rule {
    /// How many fills of its view or index a `progress` rule passes over. `is_replaced`: a step gives that view a successor.
    pub(crate) fn fills_to_skip(&self, is_replaced: bool) -> usize {
        usize::try_from(self.nth.saturating_sub(1)).unwrap_or(usize::MAX).max(usize::from(is_replaced))
    }
}

fn may_share_a_region(one: Watcher<'_>, other: Watcher<'_>) -> bool {
    let number = |watcher: Watcher<'_>| match watcher.place.region {
        Some(Region::Of(_, number)) => number,
        _ => 0,
    };
    one.rule.each.is_some() || other.rule.each.is_some() || number(one) == number(other)
}

/// The number of the hidden stage that the rule watches, such as 1 for `__delays_1/0`.
fn stage_of(place: &FillPlace) -> Option<u64> {
    let Some(Region::Of(table, _)) = &place.region else { return None };
    table.strip_prefix("__")?.strip_prefix(&place.fill)?.strip_prefix('_')?.parse().ok()
}

/// Whether `one` is before `other` in a fill of any size.
pub(crate) fn is_before(one: Progress, other: Progress) -> bool {
    use Progress::*;
    match (one, other) {
        _ if one.round() != other.round() => one.round().unwrap_or(u64::MAX) < other.round().unwrap_or(u64::MAX),
        (Percent { percent: own, .. }, Percent { percent: other, .. })
        | (Rows { rows: own, .. }, Rows { rows: other, .. }) => own < other,
        (Percent { percent, .. }, Rows { .. }) => percent == 0,
        (Rows { rows, .. }, Percent { percent, .. }) => percent == 100 || rows == 1 && percent > 0,
        (Drawn { to: own, .. }, Percent { percent: other, .. } | Drawn { from: other, .. })
        | (Percent { percent: own, .. }, Drawn { from: other, .. }) => own < other,
        (Percent { .. } | Rows { .. } | Drawn { .. }, EndOfRound(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    const VIEW: &str = "CREATE MATERIALIZED VIEW v AS SELECT k FROM t";

    /// The order of rules with these keys, and the rules that overtake another. `sql` follows the table `t`.
    fn order(sql: &str, rules: &[&str]) -> (Vec<usize>, Vec<usize>) {
        let rules = Vec::from_iter(rules.iter().map(|keys| format!("{{ {keys}, do.transfer_leader = 'it' }}")));
        let table = "CREATE TABLE t (k INT PRIMARY KEY, g INT) WITH (regions = 2)";
        let text = format!("# Goal.\nsql = '{table}; {sql}'\non = [{}]", rules.join(", "));
        let scenario = Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap_or_else(|err| panic!("{err}"));
        let order = Order::of(&scenario.steps, &Vec::from_iter(scenario.rules.iter().map(|drawn| &drawn.rule)));
        (order.sequence, order.conflicts.iter().map(|conflict| conflict.rule).collect())
    }

    #[test]
    fn places_decide_within_a_fill_and_the_file_between_fills() {
        let [late, early] = ["fill = 'v', progress = '70%'", "fill = 'v', progress = '30%'"];
        let beside = "fill = 'v', progress = '10%', region = 't/1'";
        assert_eq!(order(VIEW, &[late, beside]), (vec![0, 1], vec![]));
        assert_eq!(order(VIEW, &[late, early, beside]), (vec![1, 0, 2], vec![]));
        assert_eq!(order(VIEW, &[late, beside, early]), (vec![2, 0, 1], vec![2]));
        assert_eq!(order(VIEW, &[&format!("{late}, each = 'region'"), beside]), (vec![1, 0], vec![]));
    }

    #[test]
    fn a_rule_moves_ahead_only_if_the_other_fill_waits_for_its_own() {
        let rules = ["fill = 'w', progress = '50%'", "fill = 'v', progress = '50%'"];
        let beside = "CREATE MATERIALIZED VIEW w AS SELECT g FROM t";
        assert_eq!(order(&format!("{VIEW}; INSERT INTO t VALUES (1, 1); {beside}"), &rules), (vec![0, 1], vec![]));
        assert_eq!(
            order(&format!("CREATE TABLE z (k INT PRIMARY KEY); {VIEW}; DROP TABLE z; {beside}"), &rules),
            (vec![0, 1], vec![])
        );
        for sql in [
            format!("{VIEW}; WAIT FOR MATERIALIZED VIEW v; {beside}"),
            format!("{VIEW}; CREATE MATERIALIZED VIEW w AS SELECT k FROM v"),
            "CREATE INDEX v ON t (g); CREATE INDEX w ON t (g, k)".to_string(),
        ] {
            assert_eq!(order(&sql, &rules), (vec![1, 0], vec![1]), "{sql}");
        }
    }
}
