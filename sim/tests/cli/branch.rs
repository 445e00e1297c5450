//! Mutes, branches and `--until`: each keeps the run before it exactly as it was.

use sim::internal::{InjectedFault, Report, Source, only_seed, read_repro};

use super::command::{Project, all};

/// One node that gets a fault from a step, from a rule and from a storm.
const FAULTS: &str = r#"# Goal: have a fault of each source.
title = "faults"
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT)"
unknown = "retry"
[[step]]
power_loss = "n1"
[[step]]
wait = { down = "n1" }
[[step]]
restart = "n1"
[[step]]
sql = "INSERT INTO t VALUES (1, 10), (2, 20)"
unknown = "retry"
[[step]]
sleep = "9s"
[[on]]
name = "lights out"
event = "WriteAnswered"
at_once = true
do = { power_loss = "it", restart_after = "100ms" }
[[storm]]
kinds = ["pause"]
from = "7s"
until = "8s"
[expect]
may_idle = true
result = ["SELECT sum(v) AS v FROM t"]
"#;

/// What a replay left.
struct Replayed {
    report: Report,
    events: Vec<String>,
    plan: String,
}

fn project() -> Project {
    let project = Project::new();
    project.write("scenarios/faults.toml", FAULTS);
    project
}

fn replay(project: &Project, arguments: &str, code: i32) -> Replayed {
    let _ = std::fs::remove_dir_all(project.path("out"));
    project.sim(&format!("replay {arguments} --out out"), code);
    let directory = only_seed(&project.path("out")).unwrap();
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
    let events = read("events").lines().map(str::to_string).collect();
    Replayed { report: read_repro(&directory).unwrap().report, events, plan: read("plan.toml") }
}

impl Replayed {
    /// Replays its plan with `more` at the end.
    fn with(&self, project: &Project, more: &str, code: i32) -> Replayed {
        project.write("edited.toml", &format!("{}\n{more}\n", self.plan));
        replay(project, "edited.toml", code)
    }

    /// The number of first events that both have in common.
    fn common(&self, other: &Replayed) -> u64 {
        self.events.iter().zip(&other.events).take_while(|(one, two)| one == two).count() as u64
    }

    fn fault(&self, source: &Source) -> &InjectedFault {
        self.report.faults.iter().find(|fault| fault.source == *source).unwrap()
    }

    fn effect(&self, name: &str) -> u64 {
        self.report.effects.get(name).copied().unwrap_or(0)
    }
}

#[test]
fn the_report_lists_each_fault_with_its_source_victim_and_anchor() {
    let usual = replay(&project(), "faults --seed 1", 0);
    let listed = usual.report.faults.iter().map(|fault| (fault.source.to_string(), fault.disrupts));
    let expected = [("step 8", true), ("step 12", false), ("rule lights out", true), ("fault storm 1/pause/1", true)];
    assert_eq!(listed.collect::<Vec<_>>(), expected.map(|(source, disrupts)| (source.to_string(), disrupts)));
    assert!(usual.report.faults.iter().all(|fault| fault.hit && fault.victims == [1]));
    let fired = usual.fault(&Source::Rule("lights out".into()));
    let anchor = fired.anchor.as_ref().unwrap();
    assert_eq!((anchor.event.as_str(), anchor.node, anchor.nth), ("WriteAnswered", 1, 1));
    assert!(usual.events[fired.events_before as usize - 1].contains(" WriteAnswered "));
    assert!(usual.events[fired.events_after as usize - 1].contains(" disk.power_loss "));
}

#[test]
fn a_muted_fault_changes_nothing_before_it() {
    let project = project();
    let usual = replay(&project, "faults --seed 1", 0);
    assert_eq!(usual.report.faults.len(), 4);
    for fault in usual.report.faults.iter().filter(|fault| fault.disrupts) {
        let muted = usual.with(&project, &format!("[[mute]]\nsource = \"{}\"", fault.source), 0);
        let common = usual.common(&muted);
        assert!((fault.events_before..fault.events_after).contains(&common), "{fault:?}: {common}");
        assert!(muted.fault(&fault.source).muted, "{fault:?}");
        let faults =
            |run: &Replayed| ["power_losses", "pauses", "crashes"].map(|name| run.effect(name)).iter().sum::<u64>();
        assert_eq!((faults(&usual), faults(&muted)), (3, 2), "{fault:?}");
    }
}

#[test]
fn a_branch_keeps_the_prefix_and_replays_identically() {
    let project = project();
    let usual = replay(&project, "faults --seed 1", 0);
    let event = usual.fault(&Source::Step(12)).events_after;
    let branch = |salt: u64| format!("[[branch]]\nat = \"event {event}\"\nreseed = {salt}\nmute_later = true");
    let [one, again, other] = [1, 1, 2].map(|salt| usual.with(&project, &branch(salt), 0));
    assert!(usual.common(&one) >= event && usual.common(&other) >= event);
    assert!(one.common(&other) < usual.fault(&Source::Rule("lights out".into())).events_before);
    assert_eq!((&one.report.fingerprint, &one.events), (&again.report.fingerprint, &again.events));
    assert_eq!((one.effect("power_losses"), one.effect("pauses")), (1, 0));
    let late = usual.with(&project, "[[branch]]\nat = \"event 99999999\"\nreseed = 1", 14);
    assert!(late.report.failure.unwrap().what.contains("branch 1 at event 99999999 was not reached"));
}

#[test]
fn points_change_nothing_until_a_branch_injects_a_fault_at_one() {
    let project = project();
    let usual = replay(&project, "faults --seed 1", 0);
    assert_eq!(replay(&project, "faults --seed 1 --points", 0).report.fingerprint, usual.report.fingerprint);
    let points = std::fs::read_to_string(project.path("out/faults@1/points")).unwrap();
    for (what, last_event) in
        [("after fsync of log segment", " disk.fsync "), ("after sending", " net.sent "), ("at Applied", " Applied ")]
    {
        let point = points.lines().find(|line| line.contains(what)).unwrap().split(' ').next().unwrap();
        let branch =
            format!("[[branch]]\nat = \"point {point}\"\ndo.crash = {{ target = \"it\", restart_after = \"1s\" }}");
        let crashed = usual.with(&project, &branch, 0);
        let fault = crashed.fault(&Source::Branch(1));
        assert_eq!((usual.common(&crashed), crashed.effect("crashes")), (fault.events_before, 1), "{what}");
        assert!(crashed.events[fault.events_before as usize - 1].contains(last_event), "{what}");
    }
}

#[test]
fn until_gives_an_exact_prefix_and_a_shorter_run_is_checked() {
    let project = project();
    let usual = replay(&project, "faults --seed 1", 0);
    let prefix = replay(&project, "faults --seed 1 --until 5s", 0);
    let is_early = |line: &&String| line.split(' ').next().unwrap().parse::<f64>().unwrap() < 5.001;
    assert_eq!(prefix.events, usual.events.iter().take_while(is_early).cloned().collect::<Vec<_>>());
    assert!(prefix.report.stopped && prefix.report.events == prefix.events.len() as u64);
    project.write("snapshots/faults.snap", "another result\n");
    let whole = replay(&project, "faults --seed 1 --until 9m", 15);
    assert_eq!(whole.report.fingerprint, usual.report.fingerprint);
}

#[test]
fn a_mute_of_an_unknown_fault_is_refused() {
    let project = project();
    let usual = replay(&project, "faults --seed 1 --until 1ms", 0);
    project.write("edited.toml", &format!("{}\n[[mute]]\nsource = \"rule light out\"\n", usual.plan));
    let output = project.command("replay edited.toml").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(all(&output).contains("did you mean \"rule lights out\"?"), "{}", all(&output));
}
