//! Each test breaks a cluster in a way that the survey cannot see, as a bug of the engine would.

use std::path::Path;
use std::sync::Arc;

use engine::event::{Event, Listen};
use madsim::runtime::{Handle, Runtime};
use madsim::time::sleep;

use super::work::Work;
use super::*;
use crate::net::FrameFate;
use crate::oracle::bounds::Bounds;
use crate::oracle::stalls;
use crate::outcome::overrun::Overrun;
use crate::plan::deadline::DEADLINE;
use crate::run::branch::Branches;
use crate::run::inject::{History, Listener};
use crate::scenario::Scenario;
use crate::trace::Trace;

const N1: NodeId = NodeId(1);
const CREATE: &str = "CREATE TABLE t (k INT PRIMARY KEY)";

/// Runs `test` on a cluster that serves a table.
fn with_cluster(nodes: u32, test: impl AsyncFnOnce(&Finale, &Plan) + Send + 'static) {
    let text = format!("# Goal.\ncluster.nodes = {nodes}\nstep = [{{ sql = '{CREATE}', unknown = 'retry' }}]");
    let here = Path::new(".");
    let plan = Plan::resolve(&Scenario::parse(&text, "x.toml", "x", here).unwrap_or_else(|err| panic!("{err}")), 1);
    let run = async move || {
        let hub = Hub::of(&plan, Trace::new()).0;
        let listener = Arc::new(Listener::new(hub.clone(), History::default()));
        let start = Cluster::start(listener.clone(), None, here, &plan.cluster, hub.draws(), hub.trace(), &hub);
        let cluster = start.await.unwrap();
        cluster.bootstrap().await.unwrap();

        let clients = Clients::new(cluster.clone(), hub.clone(), here.into(), &plan);
        let branches = Branches::new(&plan, hub.draws(), hub.trace(), None);
        let injector = Injector::new(cluster.clone(), clients.clone(), &listener, branches);
        let finale = Finale::new(cluster, clients, injector, &plan);
        assert!(finale.execute(CREATE).await.unwrap());
        finale.serve(async { Ok(()) }).await.unwrap();
        test(&finale, &plan).await;
    };
    let thread = std::thread::Builder::new().stack_size(32 << 20);
    thread.spawn(|| Runtime::new().block_on(run())).unwrap().join().unwrap();
}

fn message<T: std::fmt::Debug>(result: Result<T, Failed>) -> String {
    match result {
        Err(Failed { cause: Cause::Oracle(oracle, message), .. }) if oracle == "availability" => message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_region_must_answer_its_clients() {
    with_cluster(1, async |finale, _| {
        finale.cluster.net().on_frame(Some(Arc::new(|_| FrameFate::Cut)));
        assert_eq!(message(finale.serve(async { Ok(()) }).await), "a read does not advance");
    });
}

#[test]
fn a_node_must_open_its_store() {
    with_cluster(1, async |finale, _| {
        finale.cluster.kill(N1, false);
        sleep(POLL).await;
        finale.cluster.boot(N1);
        Handle::current().pause("n1");
        assert_eq!(message(finale.serve(async { Ok(()) }).await), "a node cannot open its store");
    });
}

#[test]
fn a_lost_replica_must_be_replaced() {
    with_cluster(3, async |finale, _| {
        let lose = async {
            finale.hub.replica_wiped(N1, ReplicaId(1));
            finale.nodes().iter().for_each(|node| Handle::current().pause(node.to_string()));
            Ok(())
        };
        assert_eq!(message(finale.judge(false, lose).await), "a region does not regain its replicas");
    });
}

#[test]
fn elections_must_end() {
    with_cluster(1, async |finale, _| {
        let hub = finale.hub.clone();
        madsim::task::spawn(async move {
            for term in 100..10_000 {
                hub.on_event(N1, &Event::BecameLeader { region: RegionId::META, replica: ReplicaId(1), term });
                sleep(Duration::from_millis(500)).await;
            }
        });
        assert_eq!(message(finale.judge(false, async { Ok(()) }).await), "a region does not come to rest");
    });
}

#[test]
fn late_work_fails_only_while_it_is_owed() {
    with_cluster(1, async |finale, plan| {
        let end =
            async |work, outcome| finale.demand_of(work, async { Err(Failed::new(outcome, String::new())) }).await;
        for (work, subject) in [
            (Work::Read, "a read"),
            (Work::Write, "a write"),
            (Work::Fill, "a fill"),
            (Work::Flush, "FLUSH"),
            (Work::ConsistentRead, "a consistent read"),
            (Work::Ddl, "DDL"),
            (Work::Change, "a change of the cluster"),
        ] {
            assert_eq!(message(end(work, Outcome::Liveness).await), format!("{subject} does not advance"));
        }
        assert_eq!(message(end(Work::Change, Outcome::Safety).await), "a change of the cluster does harm");
        finale.hub.state().step = plan.steps.first().cloned();
        assert_eq!(message(finale.check_late_step(plan).await), "a step does not advance");

        finale.cluster.kill(N1, false);
        end(Work::Read, Outcome::Liveness).await.unwrap();
        finale.check_late_step(plan).await.unwrap();
    });
}

/// Runs `test` under `--allow slow`. It gets the bound of a demand, and returns how the demand has ended.
fn with_overtime(is_stuck: bool, test: impl AsyncFnOnce(&Finale, Duration) -> Result<(), Failed> + Send + 'static) {
    with_cluster(1, async move |finale, _| {
        finale.hub.state().bounds = Bounds::new(true);
        let ended = test(finale, judge::Watch::new(finale).owed.bound).await;
        let overruns = finale.hub.state().overruns();
        assert_eq!(ended.is_err(), is_stuck, "{ended:?}");
        assert_eq!(Vec::from_iter(overruns.iter().map(Overrun::is_stuck)), [is_stuck], "{overruns:?}");
    });
}

/// Cuts every connection for this time. The check of stalls is told, so that only the ending's own bound is missed.
fn silence(finale: &Finale, time: Duration) {
    finale.hub.touch(stalls::Part::Cluster, stalls::Cause::Network, time);
    let end = now() + time;
    finale.cluster.net().on_frame(Some(Arc::new(|_| FrameFate::Cut)));
    let cluster = finale.cluster.clone();
    madsim::task::spawn(async move {
        sleep(end - now()).await;
        cluster.net().on_frame(None);
    });
}

#[test]
fn a_region_that_serves_late_is_slow_and_one_that_never_does_is_stuck() {
    for (bounds, is_stuck) in [(2, false), (12, true)] {
        with_overtime(is_stuck, async move |finale, bound| {
            silence(finale, bounds * bound);
            finale.serve(async { Ok(()) }).await.map(drop)
        });
    }
}

#[test]
fn a_statement_may_take_longer_than_an_attempt_but_not_than_the_deadline() {
    for (time, is_met) in [(DEADLINE.duration() / 4, true), (2 * DEADLINE.duration(), false)] {
        with_cluster(1, async move |finale, _| {
            silence(finale, time);
            assert_eq!(finale.execute("SELECT * FROM t").await.is_ok(), is_met);
        });
    }
}

#[test]
fn demanded_work_that_ends_late_is_slow_and_work_that_never_does_is_stuck() {
    for (bounds, is_stuck) in [(2, false), (12, true)] {
        with_overtime(is_stuck, async move |finale, bound| {
            silence(finale, bounds * bound);
            finale.demand(Work::Read).await
        });
    }
}

/// Leaves a procedure open for good: a TRUNCATE of a table whose only replica is closed.
async fn hold_a_truncate(finale: &Finale) {
    assert!(finale.execute("ADMIN CLOSE REPLICA OF TABLE t ON NODE 1").await.unwrap());
    finale.clients.execute("other", "TRUNCATE TABLE t", ASK).await.unwrap_err();
}

fn duplicate() -> engine::Error {
    engine::Error::invalid(engine::error::Invalid::DuplicateTable, "the table exists")
}

/// Sends a request whose `first` attempt outlasts its bound, and whose later ones are refused.
async fn refused_after(finale: &Finale, first: impl AsyncFn()) -> Result<engine::Result<()>, Failed> {
    let mut is_first = true;
    let send = async |within| {
        if !std::mem::take(&mut is_first) {
            return Err(duplicate());
        }
        first().await;
        sleep(within).await;
        Err(engine::Error::Deadline { waiting_for: "meta".to_string() })
    };
    finale.resend("the statement", send).await
}

#[test]
fn a_late_statement_may_be_refused_beside_the_open_procedure_of_another() {
    with_cluster(1, async |finale, _| {
        hold_a_truncate(finale).await;
        assert_eq!(refused_after(finale, async || {}).await.unwrap(), Err(duplicate()));
        assert_eq!(finale.hub.state().meta.procedures().count(), 1);
    });
}

#[test]
fn a_statement_whose_own_procedure_stays_open_is_stuck_and_shows_its_latest_error() {
    with_cluster(1, async |finale, _| {
        let failed = refused_after(finale, async || hold_a_truncate(finale).await).await.unwrap_err();
        let (latest, first) = failed.what.split_once('\n').unwrap();
        assert_eq!((failed.outcome, latest), (Outcome::Liveness, &*format!("the statement: {}", duplicate())));
        assert!(first.starts_with("at its first timeout, at ") && first.contains("[deadline]"), "{first}");
    });
}
