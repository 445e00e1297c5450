use std::collections::BTreeSet;
use std::path::Path;

use engine::access::UserChange;
use engine::sql::{AdminVerb, JobVerb, Statement};
use engine::types::TableOptions;

use super::walk::Walk;
use super::*;
use crate::plan::Plan;
use crate::scenario::Action;
use crate::scenario::clients::Protocol;
use crate::scenario::fault::requests::FrameKind;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::{DiskEffect, Fault, MessageEffect};
use crate::scenario::kafka::BrokerEffect;
use crate::scenario::overlap::Operation;
use crate::statement::job;

/// Enough seeds for the rarest feature. They are only generated, not run.
const MANY: u64 = 6_000;

#[test]
fn the_first_seeds_parse_and_pass_the_sql_check() {
    assert_valid(0..6);
}

#[test]
#[ignore = "repeat: statistical"]
fn every_seed_parses_and_passes_the_sql_check() {
    assert_valid(6..200);
}

fn assert_valid(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let scenario = Scenario::dry_run(&file_text(seed), FILE, NAME, Path::new("."));
        let plan = Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{seed}: {err}")), seed);
        assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").unwrap_or_else(|err| panic!("{err}")), plan);
    }
}

#[test]
fn the_run_of_each_operation_has_its_step() {
    for operation in Operation::of_steps() {
        let has_step = |seed| {
            let walk = Walk::dealt(seed, drills::Deal::of_pair(pairs::Pair { operation }));
            walk.is_some_and(|walk| walk.steps.iter().any(|step| Operation::of_step(step) == Some(operation)))
        };
        // An action may draw a statement of another row. For example, a third of `inspect` are queries.
        assert!((0..12).any(has_step), "{operation}");
    }
}

#[test]
fn most_runs_have_a_backdrop_and_some_have_none() {
    let has_backdrop = |seed: &u64| Walk::of(*seed).features.iter().any(|feature| feature.starts_with("backdrop:"));
    let count = (0..50).filter(has_backdrop).count();
    assert!((35..50).contains(&count), "{count} of 50");
}

#[test]
fn a_seed_is_one_text() {
    let text = file_text;
    assert_eq!(text(7), text(7));
    assert_eq!((0..50).filter(|seed| text(*seed).lines().skip(4).eq(text(7).lines().skip(4))).count(), 1);
}

#[test]
#[ignore = "repeat: statistical"]
fn every_option_message_type_and_fault_is_generated() {
    let mut wanted: Vec<String> = options::usual().keys().map(|name| format!("option:{name}")).collect();
    wanted.extend(actions::ACTIONS.iter().map(|row| Feature::Took(row.deed).to_string()));
    wanted.extend(Operation::WORDS.iter().map(|name| format!("operation:{name}")));
    wanted.extend(values::TYPES.iter().map(|of| format!("type:{}", of.sql)));
    let table_options = TableOptions::NAMES.iter().filter(|name| **name != "merge_mode");
    wanted.extend(table_options.map(|name| format!("table option:{name}")));
    wanted.extend(["last_row", "last_non_null", "append", "no key"].map(|mode| format!("mode:{mode}")));
    wanted.extend(crate::scenario::fault::verb_names().iter().map(|verb| format!("fault:{verb}")));
    wanted.extend(StormKind::ALL.iter().filter(|kind| !kind.refuses_statements()).map(|kind| format!("storm:{kind}")));
    wanted.extend(MessageEffect::WORDS.iter().map(|effect| format!("message:every kind {effect}")));
    wanted.extend(BrokerEffect::WORDS.iter().map(|effect| format!("broker:{effect}")));
    wanted.extend(
        crate::scenario::fault::producers::ProducerEffect::WORDS.iter().map(|effect| format!("producers:{effect}")),
    );
    wanted.extend(["wait", "pause", "refill", "drop", "late batch"].map(|action| format!("sink:{action}")));
    wanted.extend(["grow", "loss", "forbidden", "shared topic", "two topics"].map(|action| format!("sink:{action}")));
    wanted.extend(["neighbour", "retention", "paused job"].map(|action| format!("sink:{action}")));
    wanted.extend(["replaced", "refilled", "refilled concurrently", "widened"].map(|how| format!("feeder:{how}")));
    wanted.extend(["index", "round 1", "round 2", "merge", "absentee", "restart"].map(|it| format!("backdrop:{it}")));
    wanted.extend(
        ["while the view fills", "of a ready view", "refilled", "replaced", "changed during a replacement"]
            .map(|it| format!("view index:{it}")),
    );
    wanted.extend(["source:placeholder", "trigger:progress with a script"].map(String::from));
    wanted.extend(Protocol::WORDS.map(|protocol| format!("client:{protocol}")));
    wanted.extend(["definition", "replica", "partition"].map(|novelty| format!("used at once:{novelty}")));
    wanted.extend(
        ["sites", "loss", "slow disks", "crowded disks", "slow CPUs"].map(|part| format!("environment:{part}")),
    );
    wanted.extend(["corrupt", "crowd", "slow_cpu", "producers", "isolate_from_brokers"].map(|it| format!("rule:{it}")));
    wanted.extend(crate::scenario::fault::wear::StoredFile::WORDS.iter().map(|file| format!("corrupted:{file}")));
    wanted.extend(["stop", "rolling_restart"].map(|it| format!("rule:{it}")));
    wanted.extend(["option", "SET"].map(|how| format!("view_reads:{how}")));
    wanted.extend(["hold", "drain", "verify", "release"].map(|step| format!("trigger:cut {step}")));
    let mut kinds = Vec::from_iter(engine::protocol::Kind::all());
    // A storm that damages disks is rare, and draws one of several kinds. The loop ends once everything was found.
    for seed in 0..5 * MANY {
        let found = BTreeSet::from_iter(features(seed));
        wanted.retain(|feature| !found.contains(feature));
        let words =
            found.iter().filter_map(|feature| feature.strip_prefix("message:")?.split(' ').next()?.parse().ok());
        for word in words.filter(|word| !matches!(word, FrameKind::Group(_))) {
            kinds.retain(|kind| !FrameKind::covers(word, *kind));
        }
        if wanted.is_empty() && kinds.is_empty() {
            break;
        }
    }
    wanted.extend(kinds.iter().map(|kind| format!("message:{}", kind.name())));
    // A disk that lies loses acknowledged rows, so only the storm kind has it, under `--profile lying`.
    let mut effects = BTreeSet::from_iter(DiskEffect::ALL.iter().filter(|effect| **effect != DiskEffect::Lie));
    let mut steps = (0..MANY).flat_map(|seed| Walk::of(seed).steps);
    while let Some(step) = steps.next().filter(|_| !effects.is_empty()) {
        effects.retain(|effect| !matches!(&step, Action::Fault(Fault::Disk(disk)) if disk.effect == **effect));
    }
    wanted.extend(effects.iter().map(|effect| format!("disk:{effect}")));
    assert!(wanted.is_empty(), "never generated: {wanted:?}");
}

#[test]
#[ignore = "repeat: statistical"]
fn every_operator_and_aggregate_is_generated_in_a_view() {
    let mut wanted = vec![
        "count(DISTINCT ",
        "sum(DISTINCT ",
        "avg(DISTINCT ",
        " FILTER (WHERE ",
        "bool_and(",
        "bool_or(",
        " AS a JOIN ",
        " LEFT JOIN ",
        " RIGHT JOIN ",
        " UNION SELECT ",
        " NOT EXISTS (",
        " NOT IN (SELECT ",
        " = (SELECT ",
        " AS o1, ",
        " ORDER BY 1",
        " LIMIT ",
        "row_number()",
        "on_error",
        "min(",
        "max(",
    ];
    let is_found = (0..MANY).any(|seed| {
        for view in file_text(seed).lines().filter(|line| line.contains("CREATE MATERIALIZED VIEW")) {
            wanted.retain(|call| !view.contains(call));
        }
        wanted.is_empty()
    });
    assert!(is_found, "never generated: {wanted:?}");
}

#[test]
#[ignore = "repeat: statistical"]
fn a_flush_may_be_refused_while_a_job_is_paused() {
    let mut flushes = 0;
    for seed in 0..MANY {
        let mut is_paused = false;
        for step in Walk::of(seed).steps {
            let Action::Sql(step) = step else { continue };
            match step.sql.split(' ').next() {
                Some("PAUSE") => is_paused |= step.sql.starts_with("PAUSE JOB"),
                Some("RESUME" | "CANCEL" | "DROP" | "REFILL" | "TRUNCATE") => is_paused = false,
                Some("FLUSH") if is_paused => {
                    flushes += 1;
                    assert!(step.accepts(&["view_not_ready"]), "seed {seed}: {}", step.sql);
                }
                _ => {}
            }
        }
        if flushes >= 10 {
            break;
        }
    }
    assert!(flushes > 0);
}

/// Defines `kind_of` and `KINDS` from one list. A new kind of statement does not compile until it is listed.
macro_rules! kinds {
    ($($pattern:pat),* $(,)?) => {
        const KINDS: &[&str] = &[$(stringify!($pattern)),*];

        fn kind_of(statement: &Statement) -> &'static str {
            match statement { $($pattern => stringify!($pattern)),* }
        }
    };
}

kinds! {
    Statement::CreateTable(_),
    Statement::DropTable { .. },
    Statement::DropSource { .. },
    Statement::ControlSource { .. },
    Statement::CreateView(_),
    Statement::DropView { .. },
    Statement::RefillView { .. },
    Statement::RepartitionView { .. },
    Statement::RefillConcurrently { .. },
    Statement::ReplaceView(_),
    Statement::Sink(_),
    Statement::ChangeCluster(_),
    Statement::Recover(_),
    Statement::CreateIndex { .. },
    Statement::DropIndex { .. },
    Statement::AlterTable(_),
    Statement::SplitTable { .. },
    Statement::TruncateTable { .. },
    Statement::Insert(_),
    Statement::Change(_),
    Statement::Query(_),
    Statement::Explain(_),
    Statement::Set(engine::sql::Setting::ReadStaleness(_)),
    Statement::Set(engine::sql::Setting::ViewReads(_)),
    Statement::ShowTables,
    Statement::ShowJobs,
    Statement::Job { verb: JobVerb::Pause, .. },
    Statement::Job { verb: JobVerb::Resume, .. },
    Statement::Job { verb: JobVerb::Cancel, .. },
    Statement::Job { verb: JobVerb::RateLimit(_), .. },
    Statement::WaitFor { .. },
    Statement::Flush { .. },
    Statement::CheckView { .. },
    Statement::CheckIndex { .. },
    Statement::Checksum { .. },
    Statement::Admin { verb: AdminVerb::Flush, .. },
    Statement::Admin { verb: AdminVerb::Compact { .. }, .. },
    Statement::Admin { verb: AdminVerb::Pin { .. }, .. },
    Statement::Admin { verb: AdminVerb::Unpin { .. }, .. },
    Statement::Admin { verb: AdminVerb::Transfer { .. }, .. },
    Statement::Admin { verb: AdminVerb::Close { .. }, .. },
    Statement::Admin { verb: AdminVerb::Open { .. }, .. },
    Statement::MoveReplica { .. },
    Statement::Describe { .. },
    Statement::ShowCreate { .. },
    Statement::ShowUsers,
    Statement::User { change: UserChange::Create { .. }, .. },
    Statement::User { change: UserChange::Alter { .. }, .. },
    Statement::User { change: UserChange::Drop { .. }, .. },
}

#[test]
#[ignore = "repeat: statistical"]
fn every_kind_of_statement_is_generated() {
    let mut missing: BTreeSet<&str> = KINDS.iter().copied().collect();
    let mut steps = (0..MANY).flat_map(|seed| Walk::of(seed).steps);
    while let Some(step) = steps.next().filter(|_| !missing.is_empty()) {
        if let Action::Sql(step) = step {
            let parsed = engine::sql::parse(&job::with_id(&step.sql, |_| 1));
            missing.remove(kind_of(&parsed.unwrap_or_else(|err| panic!("{}: {err}", step.sql))));
        }
    }
    assert!(missing.is_empty(), "never generated: {missing:?}");
}

#[test]
fn the_timers_keep_their_ratios() {
    for seed in 0..300 {
        let scenario = finish(Walk::of(seed));
        let options = &scenario.cluster.options;
        let fsync_ms = scenario.cluster.environment.fsync.unwrap_or_default().ms;
        assert!(options.election_max_ms <= 3 * options.election_min_ms, "seed {seed}: {options:?}");
        assert!(options.node_dead_ms >= 200 * fsync_ms, "seed {seed}: {options:?}");
    }
}
