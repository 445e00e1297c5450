use super::*;
use crate::types::{ReplicaId, TableId};

const MINUTE: Duration = Duration::from_secs(60);
const WELL: Health = Health { is_silent: false, is_sick: false };

fn write() -> Traits {
    Traits { has_effect: true, is_write: true, replaces_rows: true, added_bytes: Some(0), ..Traits::default() }
}

fn region() -> RegionId {
    RegionId::new(TableId(1), 0)
}

/// A request to the nodes 1 to 3. An attempt has 2 s, and the pauses start at 10 ms.
fn retry(group: RegionId, request: Traits) -> Retry {
    let options = Options { retry_min_ms: 10, ..Options::default() };
    Retry::new(group, request, nodes([1, 2, 3]), None, MINUTE, &options).unwrap()
}

fn nodes(numbers: [u64; 3]) -> Vec<NodeId> {
    numbers.map(NodeId).to_vec()
}

fn plan(retry: &Retry, health: Health) -> Attempt {
    retry.plan(health, Duration::ZERO, MINUTE)
}

/// Fails the next attempt after `took_ms`. Returns the rule, the next node and the pause in milliseconds.
fn fail(retry: &mut Retry, error: &Error, took_ms: u64) -> (Rule, u64, u128) {
    fail_on(retry, WELL, error, took_ms)
}

fn fail_on(retry: &mut Retry, health: Health, error: &Error, took_ms: u64) -> (Rule, u64, u128) {
    let attempt = plan(retry, health);
    let took = (!attempt.is_skipped()).then_some(Duration::from_millis(took_ms));
    let failure = Failure { attempt, error, took, is_silent: health.is_silent };
    let rule = retry.classify(&failure);
    let next = retry.advance(&rule, &failure);
    (rule, next.node.0, next.wait.unwrap_or_default().as_millis())
}

fn led_by(node: u64) -> Error {
    Error::NotLeader { region: region(), hint: Some((ReplicaId(node), NodeId(node))) }
}

fn busy() -> Error {
    Error::Busy { what: String::new() }
}

fn lost() -> Error {
    Error::Unknown { message: String::new() }
}

#[test]
fn a_refusal_goes_round_the_nodes_with_pauses_that_double() {
    let mut retry = retry(region(), write());
    let steps = [busy(), Error::Stopped, led_by(3)].map(|error| fail(&mut retry, &error, 1));
    assert_eq!(steps, [(Rule::NotApplied, 2, 10), (Rule::NotApplied, 3, 20), (Rule::NotApplied, 1, 40)]);
    assert!(!retry.is_uncertain());
}

#[test]
fn a_hint_is_followed_at_once_until_it_leads_in_a_circle() {
    let mut retry = retry(region(), write());
    let steps = [3, 1, 3, 1, 3].map(|leader| fail(&mut retry, &led_by(leader), 1));
    assert_eq!(steps[0].0, Rule::FollowHint(NodeId(3)));
    assert_eq!(steps.map(|(_, node, wait)| (node, wait)), [(3, 0), (1, 0), (3, 0), (1, 10), (3, 0)]);
}

#[test]
fn no_mix_of_quick_failures_retries_without_pauses() {
    let sick = Health { is_sick: true, ..WELL };
    let missing = Error::RegionNotFound { region: region() };
    let errors = [missing, busy(), lost(), led_by(1), led_by(2), led_by(3)];
    let kinds = Vec::from_iter(errors.iter().flat_map(|error| [(WELL, error), (sick, error)]));
    for number in 0..kinds.len().pow(3) {
        let mix = [0, 1, 2].map(|node| kinds[number / kinds.len().pow(node) % kinds.len()]);
        let mut retry = retry(region(), write());
        let waits = [(); 60].map(|()| {
            if retry.begin_refresh(None) {
                retry.reroute(nodes([1, 2, 3]));
            }
            let (health, error) = mix[retry.node().0 as usize - 1];
            fail_on(&mut retry, health, error, 1).2
        });
        let longest = waits.split(|wait| *wait > 0).map(<[_]>::len).max();
        // Three hints and one lost answer need no pause. Nor do three misses before each of them, and after the last.
        assert!(longest <= Some(4 + 5 * 3), "{longest:?} attempts without a pause: {mix:?}");
    }
}

#[test]
fn a_leader_that_ran_out_of_time_for_a_write_gets_twice_as_much() {
    let (mut retry, late) = (retry(region(), write()), Error::Deadline { waiting_for: String::new() });
    assert_eq!(fail(&mut retry, &late, 1_800), (Rule::MoreTime, 1, 10));
    assert_eq!(plan(&retry, WELL).within.as_secs(), 4);
    assert_eq!(fail(&mut retry, &late, 4_000).0, Rule::NotApplied, "it was never sent");
}

#[test]
fn an_attempt_leaves_time_for_another_node() {
    let retry = Retry { timeout: MINUTE, ..retry(region(), write()) };
    let within = |left| retry.plan(WELL, Duration::ZERO, Duration::from_secs(left)).within.as_secs();
    assert_eq!([20, 3, 1].map(within), [10, 2, 1]);
}

#[test]
fn a_lost_answer_makes_a_write_uncertain_and_only_repeated_early_losses_pause() {
    let mut retry = retry(region(), write());
    let steps = [2_000, 1, 1].map(|took_ms| fail(&mut retry, &lost(), took_ms));
    assert_eq!(steps, [(Rule::LostAnswer, 2, 0), (Rule::LostAnswer, 3, 0), (Rule::LostAnswer, 1, 10)]);
    assert!(retry.is_uncertain());
}

#[test]
fn a_timeout_doubles_the_time_of_a_large_read_and_of_a_batch_for_a_live_node() {
    let after_timeout = |request, is_silent| {
        let mut retry = Retry { election: Duration::ZERO, ..retry(region(), request) };
        fail_on(&mut retry, Health { is_silent, ..WELL }, &lost(), 2_000);
        assert!(!retry.is_uncertain());
        plan(&retry, WELL).within.as_secs()
    };
    let (scan, batch) =
        (Traits { is_large: true, ..Traits::default() }, Traits { is_batch: true, ..Traits::default() });
    assert_eq!([after_timeout(scan, true), after_timeout(batch, false)], [4, 4]);
    assert_eq!([after_timeout(batch, true), after_timeout(Traits::default(), false)], [2, 2]);
}

#[test]
fn a_statement_that_outlasts_its_attempt_returns_to_the_node_that_named_the_leader() {
    let mut retry = retry(RegionId::META, Traits { has_effect: true, ..Traits::default() });
    let mut after_a_timeout = || {
        fail(&mut retry, &led_by(3), 1);
        fail(&mut retry, &lost(), 2_000).1
    };
    assert_eq!([after_a_timeout(), after_a_timeout()], [1, 2]);
}

#[test]
fn a_missing_replica_refreshes_the_route_but_meta_is_never_missing() {
    let missing = Error::RegionNotFound { region: region() };
    let mut retry = retry(region(), write());
    assert_eq!(fail(&mut retry, &missing, 1), (Rule::Missing, 2, 0));
    assert!(retry.begin_refresh(None) && !retry.begin_refresh(None));
    retry.reroute(nodes([4, 5, 6]));
    assert_eq!(retry.node(), NodeId(6));
    assert_eq!([(); 3].map(|()| fail(&mut retry, &missing, 1).2), [0, 0, 10], "all replicas are closed");

    let mut of_meta = self::retry(RegionId::META, write());
    assert_eq!(fail(&mut of_meta, &missing, 1).0, Rule::NotApplied);
    assert!(!of_meta.begin_refresh(None));
}

#[test]
fn the_route_is_refreshed_when_each_node_has_timed_out_once() {
    let mut retry = retry(region(), Traits { is_large: true, ..Traits::default() });
    let refreshes = [(); 4].map(|()| {
        fail(&mut retry, &lost(), 60_000);
        retry.begin_refresh(None)
    });
    assert_eq!(refreshes, [false, false, true, false]);

    retry.reroute([1, 2, 3, 4].map(NodeId).to_vec());
    assert_eq!(retry.node(), NodeId(4));
}

#[test]
fn the_route_is_refreshed_when_all_nodes_were_asked_in_vain() {
    let mut retry = retry(region(), write());
    let attempts = (1..).find(|_| {
        fail(&mut retry, &busy(), 1);
        retry.begin_refresh(None)
    });
    assert_eq!(attempts, Some(13));

    // Short requests share their count.
    let unreached = |asked| Unreached { attempts: 5, nodes: nodes(asked).into_iter().collect() };
    assert_eq!([[1, 2, 2], [1, 2, 3]].map(|asked| retry.begin_refresh(Some(&unreached(asked)))), [false, true]);
}

#[test]
fn only_the_first_refresh_without_an_answer_is_repeated_after_one_round() {
    let mut retry = retry(region(), write());
    let attempts = [(); 3].map(|()| {
        let attempts = (1..).find(|_| {
            fail(&mut retry, &busy(), 1);
            retry.begin_refresh(None)
        });
        retry.fail_refresh();
        attempts.unwrap()
    });
    assert_eq!(attempts, [13, 3, 13]);
}

#[test]
fn a_silent_node_is_skipped_for_one_election_and_a_sick_one_for_one_round() {
    let mut retry = retry(region(), write());
    let caution = |age| retry.plan(Health { is_silent: true, ..WELL }, Duration::from_secs(age), MINUTE).caution;
    assert_eq!([1, 2].map(caution), [Some(Caution::Electing), None]);

    let sick = Health { is_sick: true, ..WELL };
    assert_eq!([(); 3].map(|()| fail_on(&mut retry, sick, &busy(), 0)), [2, 3, 1].map(|node| (Rule::Skipped, node, 0)));
    assert_eq!(plan(&retry, sick).caution, None);
}

#[test]
fn a_write_that_one_node_has_held_is_sent_to_another_only_after_a_ping() {
    let caution_after = |request, took_ms| {
        let mut retry = retry(region(), request);
        fail(&mut retry, &busy(), took_ms);
        plan(&retry, WELL).caution
    };
    assert_eq!(caution_after(write(), 500), Some(Caution::PingFirst));
    assert_eq!([caution_after(write(), 1), caution_after(Traits::default(), 500)], [None, None]);
}

#[test]
fn full_disks_end_a_write_unless_a_replica_has_moved() {
    let full = Error::Io { kind: IoKind::StorageFull, message: String::new() };
    let mut retry = retry(region(), write());
    assert_eq!(fail(&mut retry, &full, 1), (Rule::FullDisk(Step::AskNext), 2, 10));
    assert_eq!(fail(&mut retry, &full, 1).0, Rule::FullDisk(Step::Fail(full)));
    assert_eq!(retry.reroute_around_full_disks(Some(nodes([1, 2, 3]))), None);
    assert_eq!(retry.reroute_around_full_disks(Some(nodes([1, 3, 4]))), Some(nodes([1, 3, 4])));
}

#[test]
fn any_other_error_is_final() {
    let mut retry = retry(region(), write());
    let error = &Error::SchemaChanged { region: region(), version: 2 };
    let failure = Failure { attempt: plan(&retry, WELL), error, took: Some(Duration::ZERO), is_silent: false };
    assert_eq!(retry.classify(&failure), Rule::GiveUp);
}
