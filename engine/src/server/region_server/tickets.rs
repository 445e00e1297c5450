//! Orders the requests that undo each other: `Close` and `Open` of a replica, and `Pin` and `Unpin` of a name.
//!
//! The network can deliver a request long after its sender has retried it or given up. So a sender first takes a
//! [`Ticket`] from the node, and sends it with the request. The node refuses the request if
//!
//! * it has seen a later ticket for the same [`Subject`];
//! * the store was reopened since the ticket was issued;
//! * the request changes a pin, and the region has had another leader since.
//!
//! A sender that still waits takes a new ticket. Nothing is stored, because a restart outdates all tickets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::RegionServer;
use crate::error::{Error, Invalid, Result};
use crate::protocol::{RegionRequest, Request, Response, Ticket};
use crate::region::command::{Command, decode_outcome};
use crate::types::RegionId;

/// What a request changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Replica(RegionId),
    Pins(RegionId),
}

/// The tickets of one open store.
pub(super) struct Tickets {
    issuer: u64,
    issued: AtomicU64,
    /// The number of the latest ticket that came back for each subject.
    redeemed: Mutex<BTreeMap<Subject, u64>>,
}

impl Tickets {
    #[expect(clippy::disallowed_methods, reason = "the number only has to differ from those of earlier stores")]
    pub(super) fn new() -> Tickets {
        Tickets { issuer: rand::random(), issued: AtomicU64::default(), redeemed: Mutex::default() }
    }

    pub(super) fn issue(&self) -> Ticket {
        Ticket { issuer: self.issuer, number: self.issued.fetch_add(1, Ordering::Relaxed), term: 0 }
    }

    /// Fences earlier tickets, or fails if this one is outdated. A ticket can be redeemed again until then.
    pub(super) fn redeem(&self, ticket: Ticket, subject: Subject) -> Result<()> {
        let mut redeemed = self.redeemed.lock();
        if ticket.issuer != self.issuer || redeemed.get(&subject) > Some(&ticket.number) {
            return Err(Error::Busy { what: "a later request or a restart has overtaken this request".into() });
        }
        redeemed.insert(subject, ticket.number);
        Ok(())
    }
}

impl RegionServer {
    /// Issues a ticket. Fails if the region `leader_of` is not led here.
    pub(crate) fn ticket(&self, leader_of: Option<RegionId>) -> Result<Ticket> {
        let Some(region) = leader_of else { return Ok(self.tickets.issue()) };
        let raft = self.of_region(region)?.group.standing();
        if !raft.is_leader {
            return Err(Error::NotLeader { region, hint: raft.leader });
        }
        Ok(Ticket { term: raft.term, ..self.tickets.issue() })
    }

    /// Carries out `request`, unless its ticket is outdated.
    pub(crate) async fn in_order(self: &Arc<Self>, ticket: Ticket, request: Request) -> Result<Response> {
        match request {
            Request::Open { regions } => return self.open_in_order(ticket, regions).await.map(Response::Opened),
            Request::Region { region, request: RegionRequest::Close { flush } } => {
                self.close_in_order(ticket, region, flush).await?
            }
            Request::Region { region, request: RegionRequest::Pin { name } } => {
                self.change_pins(ticket, region, Command::Pin { name, at: self.clock.now() }).await?;
            }
            Request::Region { region, request: RegionRequest::Unpin { name } } => {
                self.change_pins(ticket, region, Command::Unpin { name }).await?
            }
            other => return Err(Error::invalid(Invalid::Request, format!("{} takes no ticket", other.name()))),
        }
        Ok(Response::Done)
    }

    async fn change_pins(&self, ticket: Ticket, region: RegionId, command: Command) -> Result<()> {
        let (group, _) = self.region(region)?;
        let check = || self.tickets.redeem(ticket, Subject::Pins(region));
        decode_outcome(&group.propose_if(ticket.term, check, command.encode()).await?).map(drop)
    }
}
