//! Runs a service on several machines, under faults.
//!
//! Each fault ends by itself, so any subset of the steps is a valid test. The cluster checks nothing about the service.
//! Assert its safety in the program or in its clients, and its progress after [`Cluster::calm`].

mod fault;
mod member;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use madsim::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::fault::Fault;
use self::member::Member;
use crate::disk::{Effect, Op, Rule};
use crate::draw::Draws;
use crate::machine::{Io, Machine};
use crate::net::{Obstacle, SimNet};
use crate::runner::Case;
use crate::world::World;

const HAS_EFFECT: &str = "a fault of the cluster takes effect and ends (`Cluster::calm` waits for that)";
const HAS_NETWORK_EFFECT: &str = "a network fault holds or cuts traffic, and ends";
const USES_IO: &str = "the cluster uses its simulated disks or network";
/// The share of the steps of a storm that are faults.
const FAULT_SHARE: f64 = 0.35;
/// The shortest timer.
const TICK: Duration = Duration::from_millis(1);

/// Machines that run one program. Use it from the test's own tasks, and not from those of a machine.
#[non_exhaustive]
pub struct Cluster {
    case: Case,
    net: SimNet,
    members: Vec<Arc<Member>>,
    /// The tasks that end the faults.
    endings: Mutex<Vec<JoinHandle<()>>>,
}

/// Ends a fault in time, and returns whether it took effect.
type Ending = BoxFuture<'static, bool>;

impl Cluster {
    /// Adds the machines `n1`, `n2` and so on. Each runs `program` with its number, now and after each outage.
    ///
    /// # Panics
    ///
    /// If `machines` is 0, or the world already has a machine. Add those of clients afterwards.
    pub fn start<P>(
        case: &Case,
        world: &World,
        machines: u64,
        program: impl Fn(u64, Io) -> P + Send + Sync + 'static,
    ) -> Cluster
    where
        P: Future<Output = ()> + Send + 'static,
    {
        assert!(machines > 0, "expected at least one machine");
        case.sometimes(HAS_EFFECT, false);

        let program = Arc::new(program);
        let start = |number| {
            let machine = world.add_machine();
            assert!(machine.id().0 == number, "start the cluster before adding other machines");
            let program = program.clone();
            let boot = move |machine: &Machine| {
                let program = program.clone();
                machine.start(move |io| program(number, io))
            };
            Arc::new(Member::start(machine, Box::new(boot)))
        };
        let members = (1..=machines).map(start).collect();
        Cluster { case: case.clone(), net: world.net().clone(), members, endings: Mutex::default() }
    }

    /// Runs `steps` steps, and waits until their faults have ended. About a third are faults, and the others call `request`.
    ///
    /// Faults and the pauses between steps last up to `longest`. Choose a few times the longest timeout of the service.
    /// A step that shrinking leaves out keeps its pause. A request that has to wait spawns a task.
    pub async fn storm(&self, steps: u64, longest: Duration, mut request: impl FnMut(&Draws)) {
        let longest_ms = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        for (step, is_kept) in self.case.slots(steps) {
            let own = step.split("storm");
            if is_kept && own.chance("is fault", FAULT_SHARE) {
                let fault = Fault::draw(&step, self.members.len() as u64);
                self.inject(fault, Duration::from_millis(own.range("lasts", 1..longest_ms)));
            } else if is_kept {
                request(&step);
            }
            sleep(Duration::from_millis(own.size("pause", 1..longest_ms / 2))).await;
        }
        self.calm().await;
    }

    /// Starts a fault and notes it. It ends after `lasts`.
    ///
    /// # Panics
    ///
    /// If the cluster has no machine of that number.
    pub fn inject(&self, fault: Fault, lasts: Duration) {
        self.case.note(fault.note(lasts));
        let ending = self.begin(fault, Instant::now() + lasts);

        let (case, net, members) = (self.case.clone(), self.net.clone(), self.members.clone());
        let task = madsim::task::spawn(async move {
            let took_effect = ending.await;
            case.count_fault(fault.kind(), took_effect);
            case.sometimes(HAS_EFFECT, took_effect);
            if fault.hits_network() {
                case.sometimes(HAS_NETWORK_EFFECT, took_effect);
            }
            let has_written = members.iter().any(|member| member.machine.disk().effects().bytes_written > 0);
            case.sometimes(USES_IO, has_written || net.effects().bytes_delivered > 0);
        });
        self.endings.lock().unwrap_or_else(PoisonError::into_inner).push(task);
    }

    /// Waits until all faults that were injected so far have ended.
    pub async fn calm(&self) {
        let endings = std::mem::take(&mut *self.endings.lock().unwrap_or_else(PoisonError::into_inner));
        for ending in endings {
            ending.await.expect("a task of the test has injected the fault");
        }
    }

    /// A machine, for other faults of its disk and clock. It panics if there is none of that number.
    pub fn machine(&self, number: u64) -> &Machine {
        &self.member(number).machine
    }

    /// Whether no fault keeps the machine down. It panics if there is none of that number.
    pub fn is_up(&self, number: u64) -> bool {
        self.member(number).is_up()
    }

    fn member(&self, number: u64) -> &Arc<Member> {
        let count = self.members.len() as u64;
        assert!((1..=count).contains(&number), "expected a machine from 1 to {count}, found {number}");
        &self.members[number as usize - 1]
    }

    fn begin(&self, fault: Fault, end: Instant) -> Ending {
        let member = |number| self.member(number).clone();
        let id = |number| self.machine(number).id();
        let lift = |obstacle: Obstacle| {
            let net = self.net.clone();
            at(end, move || net.lift(obstacle) > 0)
        };
        match fault {
            Fault::Crash(one) => outage(vec![member(one)], false, end),
            Fault::PowerLoss(one) => outage(vec![member(one)], true, end),
            Fault::PowerLossInSync(one) => outage_in_sync(member(one), end),
            Fault::Blackout => outage(self.members.clone(), true, end),
            Fault::StallDisk(one) => stall(member(one), end),
            Fault::Isolate(one) => lift(self.net.isolate(id(one))),
            Fault::Split(first) => {
                let mut all: Vec<_> = self.members.iter().map(|member| member.machine.id()).collect();
                all.rotate_left(id(first).0 as usize - 1);
                let (half, rest) = all.split_at(all.len() / 2);
                lift(self.net.partition(half, rest))
            }
            Fault::Partition(one, other) => lift(self.net.partition(&[id(one)], &[id(other)])),
            Fault::Clog(from, to) => lift(self.net.clog(&[id(from)], &[id(to)])),
            Fault::Cut(one, other) => std::future::ready(self.net.cut(id(one), id(other)) > 0).boxed(),
        }
    }
}

fn at(end: Instant, finish: impl FnOnce() -> bool + Send + 'static) -> Ending {
    sleep_until(end).map(|()| finish()).boxed()
}

fn outage(members: Vec<Arc<Member>>, loses_power: bool, end: Instant) -> Ending {
    let mut took_effect = false;
    for member in &members {
        took_effect |= member.begin_outage(loses_power);
    }
    at(end, move || {
        members.iter().for_each(|member| member.end_outage());
        took_effect
    })
}

fn outage_in_sync(member: Arc<Member>, end: Instant) -> Ending {
    // The rule holds the sync until the next poll. A hook of the disk would replace that of the test.
    let disk = member.machine.disk().clone();
    let effect = Effect::Stall(Some(3 * TICK));
    let rule = disk.arm(Rule { class: None, ops: vec![Op::Sync, Op::SyncDir], nth: 1, times: 1, effect });
    Box::pin(async move {
        while disk.fired(rule) == 0 && Instant::now() < end {
            sleep(TICK).await;
        }
        disk.disarm(rule);
        disk.fired(rule) > 0 && outage(vec![member], true, end).await
    })
}

fn stall(member: Arc<Member>, end: Instant) -> Ending {
    let before = member.machine.disk().effects().stalls;
    member.begin_stall();
    at(end, move || {
        member.end_stall();
        member.machine.disk().effects().stalls > before
    })
}
