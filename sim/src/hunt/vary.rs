//! Variations of a corpus entry. A correct engine passes each of them. Pure.
//!
//! A variation has the settings of `sim run --vary`, other options, a company or a new ending. Or it adds a fault or a
//! statement at a rare or changed line. A run that damages disks gets no further fault, and a slow run is not varied.
//!
//! Relaxed variations set `image_percent`, as short generated scenarios do. That turns on the probes of
//! `run::inject::reads`.

use std::cell::Cell;
use std::sync::Arc;

use engine::command_kind::CommandKind;

use super::company::Company;
use super::recipe::{Recipe, takes_faults};
use crate::draw::Draws;
use crate::outcome::injected::Point;
use crate::plan::{At, Branch, Plan};
use crate::scenario::fault::properties::Role;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::{Activity, Fault, lasting};
use crate::scenario::period::Period;
use crate::scenario::target::Target;
use crate::scenario::volume::table_rows;
use crate::scenario::{Action, Cluster, Scenario, Step, Workload, WorkloadKind, build, overlap, write};
use crate::statement::{Kind, facts, kind};
use crate::sweep::vary::Settings;

/// A run gets at most this many branches.
const BRANCHES_MAX: usize = 3;
/// The share of a written scenario's other seeds that run as under `sim run --vary`.
const OPENED_SHARE: f64 = 0.7;
/// The share of the other seeds in which a fill gets a [`Company`], if it allows one.
const COMPANY_SHARE: f64 = 0.6;
/// Enough draws to get the rarest intrusion.
const INTRUSION_DRAWS: u64 = 400;

/// With room for this many sessions and results, the cluster forgets none because of an added statement.
const AMPLE_SESSIONS: u64 = 1_000;

/// The code that plans and computes queries. It is pure, so its bugs need other rows and no fault.
const QUERY_LOGIC: [&str; 2] = ["sql/", "view/"];

/// A run that takes further faults, and its points right after the code of interest.
#[derive(Debug)]
pub(crate) struct Trail {
    pub recipe: Arc<Recipe>,
    pub points: Vec<Point>,
    /// The points right after some proposals of each kind.
    pub proposals: Vec<(CommandKind, Point)>,
}

/// A written scenario under another seed, with the settings that `sim run --vary` draws for it.
fn opened(recipe: &Recipe, scenario: &Scenario, rows: u64, draws: &Draws) -> Recipe {
    let written = Recipe::written(&recipe.name, other_seed(recipe, scenario, draws));
    let plan = Plan::resolve(scenario, written.seed);
    if !takes_faults(&plan) {
        return written;
    }
    let (settings, company) = (Settings::open(scenario, &plan), company(scenario, &plan, rows, draws));
    Recipe { relaxed: true, varied: true, probed: true, settings, company, ..written }
}

fn company(scenario: &Scenario, plan: &Plan, rows: u64, draws: &Draws) -> Option<Company> {
    if !draws.chance("has company", COMPANY_SHARE) {
        return None;
    }
    Company::draw(plan, rows.max(table_rows(scenario.of_seed(plan.seed).0)), &draws.split("company"))
}

fn other_seed(recipe: &Recipe, scenario: &Scenario, draws: &Draws) -> u64 {
    // The seed also selects the cell of a matrix.
    let cells = if draws.chance("same cell", 0.6) { scenario.cells.len().max(1) as u64 } else { 1 };
    draws.range("seed", 1_000..1_000_000_000) * cells + recipe.seed % cells
}

/// The same scenario under another seed, and perhaps with a company, other settings, actions or another ending.
/// `rows` is the size of its largest write, batch or file.
pub(crate) fn reseeded(recipe: &Recipe, scenario: &Scenario, rows: u64, draws: &Draws) -> Recipe {
    if recipe.text.is_none() && draws.chance("opened", OPENED_SHARE) {
        return opened(recipe, scenario, rows, draws);
    }
    let seed = other_seed(recipe, scenario, draws);
    let mut varied = Recipe { seed, branches: Vec::new(), varied: false, company: None, ..recipe.clone() };
    let plan = Plan::resolve(scenario, seed);
    let is_open = takes_faults(&plan);
    let ending = (is_open && draws.chance("ending", 0.5)).then_some(seed);

    if recipe.text.is_none() {
        varied.relaxed = is_open && draws.chance("relaxed", 0.7);
        varied.probed = varied.relaxed;
        varied.ending = ending.filter(|_| varied.relaxed);
    } else {
        varied.ending = ending.or(recipe.ending);
        if draws.chance("edited", 0.6)
            && let Some(edited) = crate::fuzz::vary::varied(scenario, seed)
        {
            varied.text = write::to_toml(&edited).ok().or(varied.text);
        }
    }

    if !is_open || varied.text.is_none() && !varied.relaxed {
        varied.settings = Settings::default();
    } else if let Some(company) = company(scenario, &plan, rows, draws) {
        // Other settings could give the table another merge mode than the company expects.
        (varied.company, varied.settings) = (Some(company), Settings::default());
    } else if draws.chance("settings", 0.6) {
        varied.settings = Settings::draw(&plan, rows, draws);
    }
    varied
}

/// The run of `trail` up to a place near one of its points. There it gets a fault, a statement or another schedule.
/// `aim` is the feature of interest.
pub(crate) fn branched(trail: &Trail, scenario: &Scenario, aim: Option<&str>, draws: &Draws) -> Option<Recipe> {
    // Early points are listed more densely.
    let index = |name: &str| draws.range(name, 0..trail.points.len() as u64) as usize;
    let point = &trail.points[index("point").max(index("other point"))];
    let distance = draws.range("distance", 0..1 << draws.range("scale", 0..8));
    let is_before = draws.chance("before", 0.4);
    let number = if is_before { point.number.saturating_sub(1 + distance).max(1) } else { point.number + distance };

    let mut recipe = Recipe::clone(&trail.recipe);
    let scenario = scenario.of_seed(recipe.seed).0;
    let is_logic = aim.is_some_and(|aim| QUERY_LOGIC.iter().any(|folder| aim.starts_with(folder)));
    let wants_rows = is_logic && has_ample_sessions(&scenario.cluster) && draws.chance("other rows", 0.6);
    let edge = wants_rows.then(|| super::statements::draw_edge(scenario, draws)).flatten();
    let fault = edge.map(Fault::Sql).or_else(|| intrusion(&recipe, scenario, point, draws));
    let reseed = fault.is_none().then(|| draws.range("salt", 0..1 << 32));
    recipe.branches.retain(|branch| matches!(branch.at, At::Point(earlier) if earlier < number));
    recipe.branches.push(Branch { fault, reseed, ..Branch::at(At::Point(number)) });
    if draws.chance("ending", 0.5) {
        recipe.ending = Some(draws.range("ending's seed", 0..1 << 32));
    }
    (recipe.branches.len() <= BRANCHES_MAX).then_some(recipe)
}

/// The run of `trail` up to a proposal of `kind`. The logs then stall, and the intrusion of `column` meets the entry.
pub(crate) fn met(
    trail: &Trail,
    scenario: &Scenario,
    kind: CommandKind,
    column: &str,
    draws: &Draws,
) -> Option<Recipe> {
    let points = Vec::from_iter(trail.proposals.iter().filter(|(of, _)| *of == kind).map(|(_, point)| point));
    let point = *draws.pick("proposal", &points)?;
    let mut recipe = Recipe::clone(&trail.recipe);
    let drawn = |nth| intrusion(&recipe, scenario.of_seed(recipe.seed).0, point, &Draws::new(draws.u64(nth)));
    let fault = (0..INTRUSION_DRAWS).filter_map(drawn).find(|fault| overlap::column_of(fault) == column)?;
    let hold = build::hold(Activity::Commit, None, 1, draws.range("held", 30..300), 50);

    recipe.branches.retain(|branch| matches!(branch.at, At::Point(earlier) if earlier < point.number));
    for (fault, distance) in [(hold, 0), (fault, draws.range("distance", 1..8))] {
        recipe.branches.push(Branch { fault: Some(fault), ..Branch::at(At::Point(point.number + distance)) });
    }
    (recipe.branches.len() <= BRANCHES_MAX).then_some(recipe)
}

fn intrusion(recipe: &Recipe, scenario: &Scenario, point: &Point, draws: &Draws) -> Option<Fault> {
    let target = if draws.chance("own node", 0.8) { Target::Node(point.node as u32) } else { Target::RandomNode };
    let outages = [20, 300, 2 * scenario.cluster.options.election_max_ms];
    let lasts = draws.pick("outage", &outages).copied().map(Period::ms);
    let of_kind = |kind: StormKind, target| Some(kind.draw(target, scenario.cluster.nodes, draws.u64("keys"), lasts));
    let leader = || draws.pick("region", &point.scene.regions)?.parse().ok().map(Target::Leader);
    let lasting = || {
        let drawn = Cell::new(0_u64);
        let draw =
            |count| draws.range(format_args!("lasting/{}", drawn.replace(drawn.get() + 1)), 0..count as u64) as usize;
        Some(lasting::draw_outage(scenario.cluster.nodes.into(), &scenario.cluster.options, &draw)?.1)
    };
    match draws.range("intrusion", 0..28) {
        0..3 => of_kind(StormKind::PowerLoss, target),
        3 => of_kind(StormKind::PowerLoss, Target::EveryNode),
        4..6 => of_kind(StormKind::Crash, target),
        6 => of_kind(StormKind::Pause, target),
        7 => of_kind(StormKind::Isolate, target),
        8 => of_kind(StormKind::Reset, target),
        9..11 => of_kind(StormKind::TransferLeader, leader()?),
        // The rows of a written scenario's workloads may depend on its writes.
        11..15 if recipe.text.is_some() || scenario.workloads.is_empty() => {
            statement(scenario, point, draws).map(Fault::Sql)
        }
        15..22 if has_ample_sessions(&scenario.cluster) => {
            super::statements::draw(scenario, point, draws).map(Fault::Sql)
        }
        22..25 => lasting(),
        25..27 => of_kind(StormKind::Stop, target),
        _ => None,
    }
}

pub(super) fn has_ample_sessions(cluster: &Cluster) -> bool {
    let options = &cluster.options;
    options.session_window.min(options.session_requests).min(options.meta_results) >= AMPLE_SESSIONS
}

/// One of the scenario's writes, or maintenance of the point's table or view, or else of the written table.
fn statement(scenario: &Scenario, point: &Point, draws: &Draws) -> Option<String> {
    if !has_ample_sessions(&scenario.cluster) {
        return None;
    }
    let is_write =
        |step: &&Step| matches!(&step.action, Action::Sql(one) if kind(&one.sql).is_some_and(Kind::is_write));
    let writes = scenario.steps.iter().filter(is_write);
    let writes = Vec::from_iter(writes.filter(|step| !is_awaited(step, &scenario.workloads)));
    let write = draws.pick("write", &writes).and_then(|step| write_of(step));
    let own = draws.pick("maintained", &point.scene.regions).and_then(|region| region.rsplit_once('/'));
    let maintained = own.map(|(name, _)| engine::sql::quote_name(name)).or_else(|| Some(write.clone()?.1));
    Some(match draws.range("statement", 0..6) {
        0 => format!("ADMIN FLUSH TABLE {}", maintained?),
        1 => format!("ADMIN COMPACT TABLE {}", maintained?),
        2 => format!("TRUNCATE TABLE {}", write?.1),
        _ => write?.0.to_string(),
    })
}

/// The text and the table of a step that writes rows.
fn write_of(step: &Step) -> Option<(&str, String)> {
    let Action::Sql(statement) = &step.action else { return None };
    let table = facts(&statement.sql).filter(|facts| facts.kind.is_write())?.writes?;
    Some((&statement.sql, engine::sql::quote_name(&table)))
}

/// Whether the step writes to a table whose rows a workload waits for.
fn is_awaited(step: &Step, workloads: &[Workload]) -> bool {
    let written = match &step.action {
        Action::Sql(statement) => facts(&statement.sql).and_then(|facts| facts.writes),
        Action::Load(load) => Some(load.table.clone()),
        _ => None,
    };
    workloads
        .iter()
        .any(|it| matches!(&it.kind, WorkloadKind::Increment { table, .. } if Some(table) == written.as_ref()))
}

/// A generated scenario without some of its parts. The corpus keeps it if it reaches the rare features more cheaply.
///
/// Only what no other step relies on is cut, so the rest holds under any seed. The ending stays.
pub(crate) fn shrunk(recipe: &Recipe, mut scenario: Scenario, draws: &Draws) -> Option<Recipe> {
    let share = *draws.pick("share", &[0.2, 0.4, 0.6])?;
    let mut drawn = 0_u64;
    let mut stays = || {
        drawn += 1;
        !draws.chance(drawn, share)
    };
    let mut rules = std::mem::take(&mut scenario.rules);
    rules.retain(|drawn| !can_be_cut(&drawn.rule.fault) || stays() || scenario.awaits_rule(&drawn.rule.name));
    scenario.rules = rules;
    scenario.storms.retain(|_| stays());
    for workload in scenario.workloads.iter_mut().filter(|_| !stays()) {
        workload.ops = (workload.ops / 3).max(workload.clients.into());
    }

    // Most features need the first rows.
    let first_rows = scenario.steps.iter().find(|step| write_of(step).is_some()).map(|step| step.id());
    // A query in `holds` may depend on any row.
    if scenario.expect.holds.is_empty() {
        let is_needed = |step: &Step| Some(step.id()) == first_rows || is_awaited(step, &scenario.workloads);
        scenario.steps.retain(|step| is_needed(step) || !is_optional(step) || stays());
    }

    let text = Some(write::to_toml(&scenario).ok()?);
    (text != recipe.text).then(|| Recipe { text, branches: Vec::new(), ..recipe.clone() })
}

fn is_optional(step: &Step) -> bool {
    match &step.action {
        Action::Sql(one) => {
            let is_optional = |kind: Kind| {
                kind.is_write()
                    || matches!(kind, Kind::Query | Kind::AdminFlush | Kind::AdminCompact | Kind::AdminCheck)
            };
            one.start.is_none() && kind(&one.sql).is_some_and(is_optional)
        }
        Action::Load(load) => load.start.is_none(),
        Action::Fault(fault) => can_be_cut(fault),
        _ => false,
    }
}

/// Whether no later step relies on the fault: it ends by itself, and leaves the topics as they are.
fn can_be_cut(fault: &Fault) -> bool {
    let properties = fault.properties();
    let changes_topic = matches!(fault, Fault::Broker(fault) if fault.effect.changes_topic());
    properties.role == Role::Disruption
        && properties.awaits.is_none()
        && !changes_topic
        && !properties.refuses_statements
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hunt::library::Library;
    use crate::outcome::injected::Scene;

    const TEXT: &str = r#"# Goal.
title = "x"
step = [
    { sql = "CREATE TABLE t (k INT)" },
    { sql = "INSERT INTO t VALUES (1)" },
    { sql = "INSERT INTO t VALUES (2)", start = "a" },
    { crash = "n1" },
    { sql = "DELETE FROM t" },
    { restart = "n1" },
    { crash = "n2", restart_after = "1s" },
    { join = "a" },
    { broker = { effect = "add_partition" } },
    { broker = { effect = "move_leaders" } },
    { broker = { effect = "commit_open" } },
    { sql = "CREATE TABLE w (k INT PRIMARY KEY, n INT)" },
    { sql = "INSERT INTO w VALUES (1, 0)" },
]
workload = [{ kind = "increment", table = "w", column = "n", ops = 1 }]
cluster = { kafka = { topics = { events = 1 } } }
expect = { happened = ["Applied"] }
"#;

    #[test]
    fn shrinking_cuts_only_what_no_step_relies_on() {
        let library = Library::default();
        let mut recipe = Recipe::generated("swarm", TEXT, 1);
        let actions =
            |recipe: &Recipe| Vec::from_iter(recipe.scenario(&library).unwrap().steps.into_iter().map(|it| it.action));
        let before = actions(&recipe);
        for seed in 0..20 {
            recipe = shrunk(&recipe, recipe.scenario(&library).unwrap(), &Draws::new(seed)).unwrap_or(recipe);
        }
        assert_eq!(actions(&recipe), [0, 1, 2, 3, 5, 7, 8, 10, 11, 12].map(|at| before[at].clone()));
    }

    #[test]
    fn every_column_of_a_command_can_be_added_while_its_entry_is_held() {
        let kind = "settle".parse().unwrap();
        let scene = Scene { regions: vec!["t/0".to_string()], ..Scene::default() };
        let proposals = vec![(kind, Point { number: 50, at_us: 0, node: 2, what: String::new(), scene })];
        let trail = Trail { recipe: Arc::new(Recipe::generated("swarm", TEXT, 7)), points: Vec::new(), proposals };
        let scenario = trail.recipe.scenario(&Library::default()).unwrap();
        for column in overlap::Row::Command(kind).columns() {
            let branches = met(&trail, &scenario, kind, column, &Draws::new(1)).expect(column).branches;
            let added = Vec::from_iter(branches.iter().flat_map(|branch| &branch.fault).map(overlap::column_of));
            assert_eq!((branches[0].at, added), (At::Point(50), vec!["hold", column]));
        }
    }

    #[test]
    fn a_branch_keeps_the_seed_and_falls_on_either_side_of_its_point() {
        let point = Point { number: 1_000, at_us: 0, node: 2, what: String::new(), scene: Scene::default() };
        let trail =
            Trail { recipe: Arc::new(Recipe::generated("swarm", TEXT, 7)), points: vec![point], proposals: Vec::new() };
        let scenario = trail.recipe.scenario(&Library::default()).unwrap();
        let place = |seed| {
            let recipe = branched(&trail, &scenario, None, &Draws::new(seed)).unwrap();
            assert_eq!((recipe.seed, &recipe.text), (7, &trail.recipe.text));
            recipe.branches[0].at
        };
        let places: Vec<At> = (0..100).map(place).collect();
        assert!(places.iter().all(|at| matches!(at, At::Point(870..1_130))));
        assert!(places.contains(&At::Point(999)) && places.contains(&At::Point(1_000)));
    }
}
