//! The fault `messages`: requests of any kind are lost, late or repeated, or their answers are lost.
//!
//! Only a request that succeeded is repeated. To its receiver that looks like a late original after a successful retry, which TCP
//! allows. A copy of a refused request could be applied after its sender was told that it was not, which TCP does not allow.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use madsim::time::{sleep, timeout};
use tokio::sync::{mpsc, watch};

use super::Injector;
use crate::net::tap::{Request, Stage};
use crate::oracle::stalls::{Cause, Part};
use crate::outcome::report::Effect as Did;
use crate::run::cluster::address;
use crate::run::hub::now;
use crate::run::steps::Failed;
use crate::scenario::fault::MessageEffect;
use crate::scenario::fault::network::MessageFault;

/// A copy whose receiver is down is sent again after this time, at most [`ATTEMPTS`] times in all.
const PAUSE: Duration = Duration::from_millis(250);
const ATTEMPTS: u32 = 20;

/// How long a copy waits for a connection and for its answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The messages of one kind that the fault has seen, and those that it has hit.
#[derive(Default)]
struct Tally {
    seen: u64,
    hit: u64,
}

impl Injector {
    pub(super) fn disturb_messages(&self, name: &str, label: &str, fault: &MessageFault) {
        self.hub.state().story.answers_are_lost();
        let (hold, held) = mpsc::unbounded_channel();
        if let Some(delay) = fault.delay {
            // The final checks wait for this task, so they see what the last copies did.
            let carrier =
                madsim::task::spawn(self.clone().carry(label.to_string(), fault.effect, delay.duration(), held));
            self.shared().statements.push(carrier);
        }
        let until = fault.lasts.map(|lasts| now() + lasts.duration());
        let name = format!("messages/{name}/{}", fault.effect);
        let (injector, label, fault) = (self.clone(), label.to_string(), fault.clone());
        let tallies = Mutex::new(BTreeMap::<String, Tally>::new());
        self.cluster.tap().watch(Arc::new(move |request: &Request, stage: Stage| {
            let is_due = match fault.effect {
                MessageEffect::Lose | MessageEffect::Late => stage == Stage::Unsent,
                MessageEffect::LoseAnswer => stage != Stage::Unsent,
                MessageEffect::Repeat => stage == Stage::Answered { is_ok: true },
            };
            let Some(kind) = fault.kind_of(request.kind) else { return false };
            if !is_due || until.is_some_and(|until| now() >= until) {
                return false;
            }
            {
                let mut tallies = tallies.lock().unwrap_or_else(PoisonError::into_inner);
                let tally = tallies.entry(kind.to_string()).or_default();
                tally.seen += 1;
                let draw = || injector.hub.draws().range(format_args!("{name}/{kind}/{}", tally.seen), 0..100);
                if tally.hit >= fault.times || draw() >= fault.percent {
                    return false;
                }
                tally.hit += 1;
            }
            injector.hub.note("message", &format!("{kind} {}", fault.effect.result()));
            match fault.effect {
                MessageEffect::Lose => injector.did(&label, Did::RequestsLost, 1),
                MessageEffect::LoseAnswer => injector.did(&label, Did::AnswersLost, 1),
                // The run may be over already.
                MessageEffect::Late | MessageEffect::Repeat => drop(hold.send(request.clone())),
            }
            if fault.effect != MessageEffect::Repeat {
                let receiver = injector.cluster.ids().into_iter().find(|node| address(*node) == *request.addr);
                injector.hub.touch(receiver.map_or(Part::Cluster, Part::Node), Cause::Network, Duration::ZERO);
            }
            fault.effect != MessageEffect::Repeat
        }));
    }

    /// Delivers each held request after `delay`, or at the calm, which closes the channel.
    async fn carry(
        self,
        label: String,
        effect: MessageEffect,
        delay: Duration,
        mut held: mpsc::UnboundedReceiver<Request>,
    ) -> Result<(), Failed> {
        let (release, released) = watch::channel(());
        let did = if effect == MessageEffect::Late { Did::FramesLate } else { Did::RequestsRepeated };
        let mut deliveries = Vec::new();
        while let Some(request) = held.recv().await {
            self.did(&label, did, 1);
            let (injector, mut released, wipes) = (self.clone(), released.clone(), self.wipes());
            deliveries.push(madsim::task::spawn(async move {
                let _ = timeout(delay, released.changed()).await;
                injector.deliver(&request, wipes).await;
            }));
        }
        drop(release);
        for delivery in deliveries {
            delivery.await.expect("the task is never aborted, and a panic ends the run");
        }
        Ok(())
    }

    /// A node that has lost its store cannot recognize an old request, so no copy outlives a wipe.
    pub(super) async fn deliver(&self, request: &Request, wipes: u64) {
        for _ in 0..ATTEMPTS {
            if self.wipes() != wipes {
                return;
            }
            self.hub.note("message", &format!("a held {} request is delivered", request.kind.name()));
            if !matches!(timeout(PATIENCE, request.deliver(self.cluster.untapped_net())).await, Ok(Err(_))) {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    /// The disks and logs that were wiped so far.
    pub(super) fn wipes(&self) -> u64 {
        let shared = self.shared();
        [Did::DisksWiped, Did::LogsWiped].iter().filter_map(|did| shared.effects.get(did)).sum()
    }
}
