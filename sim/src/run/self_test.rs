//! Tests of the harness itself. A worker runs a small cluster as usual, and misbehaves in the middle of the run.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use super::hub::Hub;
use super::nondeterminism::{Before, Nondeterminism};
use super::{Escape, Setup};
use crate::oracle::Violation;
use crate::outcome::Outcome;
use crate::outcome::overrun::Overrun;
use crate::outcome::report::Effect;
use crate::plan::Plan;
use crate::scenario::fault::Profile;
use crate::scenario::happened::{Claim, Happened};
use crate::scenario::period::{Period, as_text};
use crate::scenario::{Action, Cluster, Disks, Expect, Statement, Step, default_options};

/// What a worker does instead of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelfTest {
    /// No misbehaviour.
    Quiet,
    /// A task panics.
    Panic,
    /// A task panics, and the panic is caught.
    CaughtPanic,
    /// The process aborts.
    Abort,
    /// The stack overflows.
    Overflow,
    /// A task never yields.
    Hang,
    /// A task yields in an endless loop, so virtual time hardly advances.
    Spin,
    /// As [`SelfTest::Spin`], with an event in each iteration.
    Flood,
    /// Memory grows without end.
    Memory,
    /// The process exits without a report.
    Exit,
    /// Prints to the standard output, and passes.
    Chatter,
    /// An oracle finds something.
    Safety,
    /// The virtual budget ends.
    Liveness,
    /// The run misses a bound, and goes on. Without `--allow slow`, it is [`SelfTest::Liveness`].
    Slow,
    /// The run is vacuous.
    Vacuous,
    /// An event has a payload that no seed decides.
    Flaky,
    /// As [`SelfTest::Flaky`], through a realistic mistake.
    Nondeterminism(Nondeterminism),
    /// A call leaves the simulation.
    Escape(Escape),
}

/// A self-test that is prepared to run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial {
    test: SelfTest,
    before: Option<Before>,
}

impl SelfTest {
    const WORDS: &'static [(&'static str, SelfTest)] = &[
        ("quiet", SelfTest::Quiet),
        ("panic", SelfTest::Panic),
        ("caught_panic", SelfTest::CaughtPanic),
        ("abort", SelfTest::Abort),
        ("overflow", SelfTest::Overflow),
        ("hang", SelfTest::Hang),
        ("spin", SelfTest::Spin),
        ("flood", SelfTest::Flood),
        ("memory", SelfTest::Memory),
        ("exit", SelfTest::Exit),
        ("chatter", SelfTest::Chatter),
        ("safety", SelfTest::Safety),
        ("liveness", SelfTest::Liveness),
        ("slow", SelfTest::Slow),
        ("vacuous", SelfTest::Vacuous),
        ("flaky", SelfTest::Flaky),
        ("real_file", SelfTest::Escape(Escape::File)),
        ("real_socket", SelfTest::Escape(Escape::Socket)),
        ("real_sleep", SelfTest::Escape(Escape::Sleep)),
        ("real_random", SelfTest::Escape(Escape::Random)),
    ];

    /// All, by their names.
    fn words() -> impl Iterator<Item = (&'static str, SelfTest)> {
        let sources = Nondeterminism::ALL.iter().map(|(word, source)| (*word, SelfTest::Nondeterminism(*source)));
        SelfTest::WORDS.iter().copied().chain(sources)
    }
}

impl Trial {
    /// Prepares `test`. Call it just before the simulation starts.
    pub(crate) fn of(test: SelfTest) -> Trial {
        let before = if let SelfTest::Nondeterminism(source) = test { Some(source.before()) } else { None };
        Trial { test, before }
    }
}

impl fmt::Display for SelfTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SelfTest::words().find(|(_, test)| test == self).map_or("quiet", |(word, _)| word))
    }
}

impl FromStr for SelfTest {
    type Err = String;

    fn from_str(text: &str) -> Result<SelfTest, String> {
        let words: Vec<&str> = SelfTest::words().map(|(word, _)| word).collect();
        let found = SelfTest::words().find(|(word, _)| *word == text);
        found.map(|(_, test)| test).ok_or_else(|| crate::scenario::position::one_of("a self-test", text, &words))
    }
}

as_text!(SelfTest);

/// The run of a self-test: one node, one table, two rows. It is built in code, because the simulation's thread must not
/// parse a scenario.
pub(super) fn setup(test: SelfTest, seed: u64) -> Setup {
    let sql = |sql: &str| {
        Action::Sql(Statement {
            sql: sql.to_string(),
            error: None,
            rows: None,
            returns: None,
            one_of: Vec::new(),
            client: None,
            node: None,
            within: None,
            unknown: Default::default(),
            start: None,
        })
    };
    let mut actions = vec![
        sql("CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT)"),
        sql("INSERT INTO t VALUES (1, 10), (2, 20)"),
        // The misbehaviour happens during this sleep.
        Action::Sleep(Period::ms(500)),
    ];
    if test == SelfTest::Liveness {
        actions.push(Action::Sleep(Period::ms(3_600_000)));
    }
    let power_loss = Happened {
        text: "a node lost power".to_string(),
        claim: Claim::Effect(Effect::PowerLosses),
        at_least: 1,
        at_most: None,
        each: false,
    };
    let happened = if test == SelfTest::Vacuous { vec![power_loss] } else { Vec::new() };
    let expect = Expect {
        result: Vec::new(),
        holds: Vec::new(),
        happened,
        exempt: Vec::new(),
        may_idle: false,
        scan_percent: None,
        image_percent: None,
        fills: None,
        outcome: Outcome::Pass,
    };
    let plan = Plan {
        cell: None,
        scenario: "self_test".to_string(),
        title: "the harness is tried".to_string(),
        seed,
        stir: 0,
        profile: Profile::Default,
        budget: Period::ms(120_000),
        wait_for_faults: false,
        accept_data_loss: false,
        cluster: Cluster {
            nodes: 1,
            options: default_options(),
            disks: Disks::default(),
            store: None,
            clients: Default::default(),
            kafka: None,
            environment: Default::default(),
            first_leaders: Default::default(),
        },
        expect,
        steps: actions.into_iter().enumerate().map(|(at, action)| Step::at(at as u32 + 1, action)).collect(),
        rules: Vec::new(),
        workloads: Vec::new(),
        faults: Vec::new(),
        mutes: Vec::new(),
        dropped: Vec::new(),
        origin: crate::plan::Origin::Written,
        allows_slow: test == SelfTest::Slow,
        has_flat_budget: false,
        has_company: false,
        drawn: Vec::new(),
        branches: Vec::new(),
        list_points: false,
    };
    Setup { plan, directory: PathBuf::from("/"), until: None, disks: None }
}

/// Misbehaves once the rows are written.
pub(super) async fn misbehave(trial: Trial, seed: u64, hub: Hub) {
    while hub.state().rows() < 2 {
        madsim::time::sleep(Duration::from_millis(10)).await;
    }
    match trial.test {
        SelfTest::Quiet | SelfTest::Liveness | SelfTest::Vacuous => {}
        SelfTest::Slow => assert!(hub.tolerates(Overrun::of_work("the work of a self-test", 8, 7, 1))),
        SelfTest::Panic => panic!("seed {seed} panics on purpose"),
        SelfTest::CaughtPanic => {
            let caught = std::panic::catch_unwind(|| panic!("seed {seed} panics and is caught"));
            assert!(caught.is_err());
        }
        SelfTest::Abort => std::process::abort(),
        SelfTest::Overflow => hub.note("overflow", &deeper(seed).to_string()),
        SelfTest::Hang => loop {
            std::hint::spin_loop();
        },
        SelfTest::Spin => loop {
            tokio::task::yield_now().await;
        },
        SelfTest::Flood => loop {
            hub.note("flood", "again");
            tokio::task::yield_now().await;
        },
        SelfTest::Memory => {
            let mut all: Vec<Vec<u8>> = Vec::new();
            loop {
                all.push(vec![seed as u8; 16 << 20]);
                std::hint::black_box(&all);
            }
        }
        SelfTest::Exit => std::process::exit(3),
        SelfTest::Chatter => {
            #[expect(clippy::print_stdout, reason = "that is what is tried")]
            {
                println!("{{\"report\": \"this is not the report\"}}");
            }
        }
        SelfTest::Safety => hub.fail(Violation {
            oracle: "clients",
            signature: "a row is gone".to_string(),
            evidence: vec![
                "key (JFK, UA, 1)".to_string(),
                "expected the row that was acknowledged".to_string(),
                "found nothing".to_string(),
            ],
            item: None,
        }),
        SelfTest::Escape(escape) => escape.call(),
        SelfTest::Flaky => hub.note("flaky", &format!("process {}", std::process::id())),
        SelfTest::Nondeterminism(source) => {
            if let Some(before) = trial.before {
                hub.note("leak", &source.seen(before).await);
            }
        }
    }
}

/// Recurses for as long as the stack lasts. Each frame has something that no optimiser may drop.
#[expect(unconditional_recursion, reason = "it is to overflow")]
fn deeper(depth: u64) -> u64 {
    let frame = std::hint::black_box([depth; 512]);
    deeper(depth + 1) + std::hint::black_box(&frame)[7]
}
