//! The *company* of a fill: what a variation does to the fill's table before the fill, and beside it. Pure.
//!
//! A scenario shows one thing, so its fill usually has a fresh table to itself. A company draws another merge mode, earlier
//! writes and column changes, a further index and view, and writes at places in each of these fills.
//!
//! A company changes rows and timing. So no expectation of the scenario applies, and the oracles check the run.
//!
//! | when | what is drawn |
//! |---|---|
//! | At `CREATE TABLE` | The merge mode `last_non_null` or `append` |
//! | Before the fill | Writes and flushes. A column is replaced, widened or renamed, or one is added and dropped. |
//! | Before, with or in the middle of the fill | A further index, and a further view |
//! | At places in each of these fills | An INSERT of old or new keys, an UPDATE or a DELETE. A compaction may follow. |
//!
//! A failure's `plan.toml` has these as steps, and as the rules `company 1`, `company 2` and so on. The run continues
//! after a failed step. A view may fail if its rows give it a cause.
//!
//! A scenario with a workload gets only the index and the view. A scenario gets no company if it:
//!
//! * has a unique index, which could refuse the added writes;
//! * alters or drops a table, recovers a region, damages a disk or lacks disk space;
//! * has more than 5,000 rows, or small limits on sessions;
//! * has only fills that read sources.

mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use engine::sql::Statement as Parsed;
use engine::types::MergeMode;

use self::table::{INDEX, Table, VIEW};
use crate::draw::Draws;
use crate::plan::Plan;
use crate::scenario::answer::{Answer, DEADLINE, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::Fault;
use crate::scenario::progress::{FillPlace, Progress};
use crate::scenario::steps::all_steps;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Held, Rule, Statement, Step, Unknown};
use crate::statement::{Kind, facts, kind, parse};

/// Each added write reads its whole table, so a scenario with more rows gets no company.
const ROWS_MAX: u64 = 5_000;
/// The chances of a further index and of a further view.
const INDEX_SHARE: f64 = 0.6;
const VIEW_SHARE: f64 = 0.3;
/// A fault may block an added step until a later step ends that fault. So the client gives up after this time.
const WITHIN_MS: u64 = 20_000;

/// With room for this many sessions and results, the cluster forgets none because of an added statement.
const AMPLE_SESSIONS: u64 = 1_000;

#[derive(Debug)]
pub(crate) struct Company {
    /// The scenario's view or index.
    fill: String,
    /// A table that it reads.
    table: String,
    /// Replaces that of the table.
    merge_mode: Option<String>,
    /// The most rows of a batch. An added index needs several batches, or nothing can meet its fill.
    chunk_rows: Option<u64>,
    /// The statements right before the one that starts the fill. There is at least one.
    before: Vec<String>,
    /// The statements at places in the fills.
    beside: Vec<(Trigger, String)>,
}

impl Company {
    /// The company of one of the plan's fills. Its tables have about so many `rows`. None: no fill allows one.
    pub(crate) fn draw(plan: &Plan, rows: u64, draws: &Draws) -> Option<Company> {
        if rows > ROWS_MAX || !admits_company(plan) {
            return None;
        }
        let fills = fills(plan);
        let (fill, table) = draws.pick("fill", &fills)?;
        let mut table = table.clone();

        // A workload knows its rows and its columns.
        let keeps_rows = !plan.workloads.is_empty();
        let merge_mode = if keeps_rows { None } else { draw_mode(plan, draws) };
        table.mode = merge_mode.unwrap_or(table.mode);
        let mut company = Company {
            fill: fill.clone(),
            table: table.name().to_string(),
            merge_mode: merge_mode.map(|mode| mode.to_string()),
            chunk_rows: None,
            before: vec![table.flush()],
            beside: Vec::new(),
        };
        if !keeps_rows {
            let is_first = !has_kind(&plan.steps[..start_of(plan, fill)?], is_fill);
            company.before = table.past(is_first, &draws.split("past"));
        }

        let mut written = vec![fill.as_str()];
        if table.mode != MergeMode::Append && draws.chance("index", INDEX_SHARE) {
            company.add_fill(plan, table.index(&draws.split("index's columns")), &draws.split("index's start"));
            company.chunk_rows = Some(least_chunk_rows(rows));
            written.push(INDEX);
        }
        if draws.chance("view", VIEW_SHARE) {
            company.add_fill(plan, table.view(&draws.split("view's query")), &draws.split("view's start"));
            written.push(VIEW);
        }

        if !keeps_rows {
            for name in written {
                for nth in 0..draws.range(format_args!("writes in {name}"), 1..4) {
                    let draws = draws.split(format_args!("write {nth} in {name}"));
                    let mut statements = vec![table.write(&draws)];
                    statements.extend(draws.chance("compacted", 0.2).then(|| table.compact()));
                    company.beside.push((draw_place(plan, name, &draws), statements.join("; ")));
                }
            }
        }
        Some(company)
    }

    /// Adds the company to the plan for which it was drawn.
    pub(crate) fn join(&self, plan: &mut Plan) {
        let start = start_of(plan, &self.fill).expect("a step starts the fill");

        if let Some(mode) = &self.merge_mode
            && let Some(at) = start_of(plan, &self.table)
            && let Action::Sql(create) = &mut plan.steps[at].action
            && let Some(sql) = with_merge_mode(&create.sql, mode)
        {
            create.sql = sql;
        }
        let options = &mut plan.cluster.options;
        options.fill_chunk_rows = options.fill_chunk_rows.min(self.chunk_rows.unwrap_or(u64::MAX));

        plan.has_company = true;
        // These steps may lose their answers, so a varied plan expects no rows.
        let line = plan.steps[start].line.clone();
        let steps = self.before.iter().map(|sql| Step { line: line.clone(), action: Action::Sql(impatient(sql)) });
        plan.steps.splice(start..start, steps);
        for (number, (place, sql)) in (1..).zip(&self.beside) {
            let rule = build::rule(place.clone(), 1, Fault::Sql(sql.clone()));
            plan.rules.push(Rule { name: format!("company {number}"), ..rule });
        }

        let holds = std::mem::take(&mut plan.expect.holds);
        plan.dropped.extend(holds.iter().map(Held::demand));
        // Other rows may divide by zero. The oracle still demands a cause for each view that fails.
        if !plan.expect.happened.iter().any(|claim| claim.is_about(&["ViewFailed", "LegFailed"])) {
            plan.expect.happened.push(named("ViewFailed at most 10000 times"));
        }
    }

    /// Adds a fill that is older than the scenario's, starts with it, or starts in its middle.
    fn add_fill(&mut self, plan: &Plan, [create, wait]: [String; 2], draws: &Draws) {
        match draws.range("start", 0..3) {
            0 => self.before.extend([create, wait]),
            1 => self.before.push(create),
            _ => self.beside.push((draw_place(plan, &self.fill, draws), create)),
        }
    }
}

/// Whether a correct engine recovers from the plan's faults with more rows and regions, and the tables stay as created.
fn admits_company(plan: &Plan) -> bool {
    let options = &plan.cluster.options;
    let has_ample_sessions =
        options.session_window.min(options.session_requests).min(options.meta_results) >= AMPLE_SESSIONS;
    // A recovery names the regions that the scenario knows.
    let is_obstacle = |sql: &str| {
        kind(sql).is_some_and(|kind| match kind {
            Kind::CreateTable | Kind::CreateIndex => facts(sql).is_some_and(|facts| facts.adds_unique),
            kind => matches!(kind, Kind::AlterTable | Kind::SplitTable | Kind::DropTable | Kind::AdminRecover),
        })
    };
    plan.takes_faults() && has_ample_sessions && !plan.lacks_room() && !sends(plan, is_obstacle)
}

/// Each view and index that a step creates outside a `repeat`, with each table that it reads, also through views.
fn fills(plan: &Plan) -> Vec<(String, Table)> {
    let mut tables_of: BTreeMap<String, Vec<Table>> = BTreeMap::new();
    let mut fills = Vec::new();
    for step in &plan.steps {
        let Action::Sql(statement) = &step.action else { continue };
        if !kind(&statement.sql).is_some_and(Kind::is_create) {
            continue;
        }
        let (name, feeders) = match parse(&statement.sql) {
            Some(Parsed::CreateTable(table)) if table.source.is_none() && !table.columns.is_empty() => {
                tables_of.insert(table.name.clone(), vec![Table::new(&table)]);
                continue;
            }
            Some(Parsed::CreateView(view)) => (view.name.clone(), view.feeders().unwrap_or_default()),
            Some(Parsed::CreateIndex { name, table, .. }) => (name, vec![table]),
            _ => continue,
        };
        let tables = Vec::from_iter(feeders.iter().filter_map(|feeder| tables_of.get(feeder)).flatten().cloned());
        // A name that is used again means its first fill.
        if let Entry::Vacant(unused) = tables_of.entry(name) {
            fills.extend(tables.iter().map(|table| (unused.key().clone(), table.clone())));
            unused.insert(tables);
        }
    }
    fills
}

/// The index of the first step that creates the table, view or index.
fn start_of(plan: &Plan, name: &str) -> Option<usize> {
    plan.steps.iter().position(|step| match &step.action {
        Action::Sql(one) if kind(&one.sql).is_some_and(Kind::is_create) => {
            facts(&one.sql).is_some_and(|facts| facts.creates.as_deref() == Some(name))
        }
        _ => false,
    })
}

fn is_fill(kind: Kind) -> bool {
    matches!(kind, Kind::CreateView | Kind::CreateIndex | Kind::CreateSink | Kind::Refill)
}

fn has_kind(steps: &[Step], is_meant: fn(Kind) -> bool) -> bool {
    let is_such = |step: &Step| matches!(&step.action, Action::Sql(one) if kind(&one.sql).is_some_and(is_meant));
    all_steps(steps).into_iter().any(is_such)
}

/// Whether a step or a rule sends such a statement.
fn sends(plan: &Plan, is_meant: fn(&str) -> bool) -> bool {
    let is_such = |step: &Step| matches!(&step.action, Action::Sql(one) if is_meant(&one.sql));
    all_steps(&plan.steps).into_iter().any(is_such)
        || plan.rules.iter().flat_map(Rule::statements).any(|sql| is_meant(&sql))
}

/// None: the table keeps its merge mode.
fn draw_mode(plan: &Plan, draws: &Draws) -> Option<MergeMode> {
    let needs_keys =
        |sql: &str| matches!(kind(sql), Some(Kind::Update | Kind::Delete | Kind::CreateIndex | Kind::CreateSink));
    match draws.range("merge mode", 0..8) {
        0..3 => Some(MergeMode::LastNonNull),
        3 if !sends(plan, needs_keys) => Some(MergeMode::Append),
        _ => None,
    }
}

/// The CREATE TABLE `sql` with this merge mode.
fn with_merge_mode(sql: &str, mode: &str) -> Option<String> {
    let Parsed::CreateTable(table) = parse(sql)? else { return None };

    // The options are the last clause. The parser decides which WITH starts it.
    let is_bare = |front: &&str| matches!(parse(front), Some(Parsed::CreateTable(it)) if it.options.is_empty());
    let upper = sql.to_ascii_uppercase();
    let cuts = upper.rmatch_indices("WITH").map(|(at, _)| &sql[..at]);
    let front = [sql.trim_end().trim_end_matches(';')].into_iter().chain(cuts).find(is_bare)?;

    let mut options = BTreeMap::from_iter(table.options.clone());
    options.insert("merge_mode".to_string(), mode.to_string());
    let options =
        Vec::from_iter(options.iter().map(|(name, value)| format!("{name} = '{}'", value.replace('\'', "''"))));
    Some(format!("{}\nWITH ({})", front.trim_end(), options.join(", ")))
}

/// A place in the fill. It may be that of one of the plan's rules, so that the statement meets the rule's fault.
fn draw_place(plan: &Plan, fill: &str, draws: &Draws) -> Trigger {
    let is_in_fill = |on: &&Trigger| matches!(on, Trigger::Fill(place) if place.fill == fill);
    let of_rules = Vec::from_iter(plan.rules.iter().map(|rule| &rule.on).filter(is_in_fill));
    if let Some(on) = draws.pick("rule", &of_rules)
        && draws.chance("at a rule", 0.3)
    {
        return Trigger::clone(on);
    }
    let progress = match draws.range("place", 0..8) {
        0 => Progress::Percent { percent: 0, round: 1 },
        1 => Progress::EndOfRound(1),
        _ => Progress::Percent { percent: draws.range("percent", 1..90), round: 1 },
    };
    Trigger::Fill(FillPlace { fill: fill.to_string(), progress, region: None })
}

/// The smallest batch that a table of so many rows can afford.
fn least_chunk_rows(rows: u64) -> u64 {
    (rows / 24).max(2)
}

/// A statement that must succeed, unless its client gives up.
fn impatient(sql: &str) -> Statement {
    let gave_up =
        [DEADLINE, UNKNOWN_OUTCOME, PARTIAL].map(|code| Answer { error: Some(code.to_string()), ..Answer::default() });
    let one_of = [Answer { ok: true, ..Answer::default() }].into_iter().chain(gave_up).collect();
    Statement { one_of, within: millis(WITHIN_MS), unknown: Unknown::Ignore, ..build::statement(sql) }
}
