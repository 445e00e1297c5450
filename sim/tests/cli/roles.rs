//! A role names a node that can play it now, and a fault that misses says why.

use sim::internal::{InjectedFault, read_repro};

use crate::account::{HOLDS, TABLE, VIEW, project};

const LED_BY_N1: &str = r#"cluster.first_leaders = { "*" = "n1" }"#;
const WRITE: &str = r#"{ sql = "INSERT INTO t VALUES (0, 0)" }"#;

/// Replays one seed in which n1 leads first. Returns the output on one line, and the faults.
#[track_caller]
fn replay(sql: &[&str], lines: &[&str], seed: u64, code: i32) -> (String, Vec<InjectedFault>) {
    let project = project(sql, &[&[LED_BY_N1, HOLDS], lines].concat());
    let output = project.sim(&format!("replay x --seed {seed} --out out"), code);
    let report = read_repro(&project.path(&format!("out/x@{seed}"))).unwrap().report;
    (Vec::from_iter(output.split_whitespace()).join(" "), report.faults)
}

/// The victims of the last fault of these steps, which must pass.
#[track_caller]
fn last_victims(steps: &str, seed: u64) -> Vec<u64> {
    let (_, mut faults) = replay(&[TABLE], &[&format!("step = [{steps}, {WRITE}, {{ sleep = '1s' }}]")], seed, 0);
    faults.pop().unwrap().victims
}

/// Each leaves n2 unable to follow.
const OUTAGES: [&str; 6] = [
    "{ crash = 'n2' }",
    "{ pause = 'n2' }",
    "{ isolate = 'n2' }",
    "{ partition = [['n2'], ['n1']] }",
    "{ wipe = 'n2' }",
    "{ isolate = 'n2' }, { repeat = 40, steps = [{ sql = 'DELETE FROM t WHERE k = 1; INSERT INTO t VALUES (1, 1)' }] }, { heal = true }",
];

#[test]
fn a_follower_and_a_receiver_can_play_their_part() {
    for outage in OUTAGES.into_iter().step_by(crate::stride().min(2)) {
        let slow = "{ link = { node = 'follower of t/0', latency = '1ms' } }";
        assert_eq!(last_victims(&format!("{outage}, {slow}"), 1), [3], "{outage}");
        for (seed, to) in [(1, ""), (2, ", to = 'random replica of t/0'")] {
            assert_eq!(last_victims(&format!("{outage}, {{ transfer_leader = 't/0'{to} }}"), seed), [1, 3], "{outage}");
        }
    }
}

#[test]
fn a_role_does_not_end_the_majority_for_good() {
    for (end, victim) in [("", 2), (", for = '2s'", 3)] {
        let steps = format!("{{ pause = 'follower of t/0'{end} }}, {{ crash = 'follower of t/0' }}");
        assert_eq!(last_victims(&steps, 1), [victim], "{steps}");
    }
}

#[test]
fn a_named_receiver_may_be_down() {
    assert_eq!(last_victims("{ crash = 'n2' }, { transfer_leader = 't/0', to = 'n2' }", 1), [1, 2]);
}

#[test]
fn a_transfer_waits_for_the_election_and_for_the_transfer_before_it() {
    for before in ["{ crash = 'leader of t/0' }", "{ transfer_leader = 't/0' }"] {
        assert_ne!(last_victims(&format!("{before}, {{ transfer_leader = 't/0' }}"), 1)[0], 1, "{before}");
    }
}

#[test]
fn the_end_of_a_fault_finds_the_follower_that_it_hit() {
    for (fault, end) in [("crash", "restart"), ("pause", "resume")] {
        let steps = format!("{{ {fault} = 'follower of t/0' }}, {{ sleep = '1s' }}, {{ {end} = 'follower of t/0' }}");
        assert_eq!(last_victims(&steps, 1), [2], "{end}");
    }
}

#[test]
fn the_old_leader_is_known_to_later_rules_and_after_a_transfer() {
    let rules = r#"on = [
        { fill = "v", progress = "25%", do.crash = "it" },
        { fill = "v", progress = "50%", do.transfer_leader = "it" },
        { fill = "v", progress = "75%", do.restart = "old leader" },
    ]"#;
    assert_eq!(replay(&[TABLE, VIEW], &[rules], 1, 0).1[2].victims, [1]);
    assert_eq!(last_victims("{ transfer_leader = 't/0' }, { transfer_leader = 't/0', to = 'old leader' }", 1)[1], 1);
}

#[test]
fn a_transfer_to_the_leader_passes_with_a_line_and_counts_for_no_claim() {
    let steps = format!("step = [{{ transfer_leader = 't/0', to = 'n1' }}, {WRITE}]");
    let (output, faults) = replay(&[TABLE], &[&steps], 1, 0);
    assert!(output.contains("0 of 1 injection had an effect: n1 led t/0 already") && !faults[0].hit, "{output}");
    replay(&[TABLE], &[&steps, "expect.happened = ['a leader was asked to hand over']"], 1, 14);
}

#[test]
fn a_fault_that_misses_gives_the_cause() {
    for (first, second, cause) in [
        ("crash = 'n2'", "pause = 'n2'", "but n2 was down"),
        ("crash = 'n2'", "crash = 'n2'", "but n2 was down"),
        ("crash = 'n2'", "restart = 'old leader'", "no fault had hit a leader"),
        ("crash = 'n2'", "transfer_leader = 'it', to = 'n2'", "its receiver n2 was down"),
        ("crash = 'n2'", "transfer_leader = 'it', to = 'n1'", "n1 led t/0 already"),
    ] {
        let rule =
            |progress: &str, fault: &str| format!("{{ fill = 'v', progress = '{progress}', do = {{ {fault} }} }}");
        let rules = format!("on = [\n{},\n{}\n]", rule("25%", first), rule("50%", second));
        let (output, _) = replay(&[TABLE, VIEW], &[&rules], 1, 14);
        assert!(output.contains("what the rule on line 7 (") && output.contains(cause), "{output}");
        assert!(
            ["more rows", "never fired", "missed its fill"].iter().all(|words| !output.contains(words)),
            "{output}"
        );
    }
}
