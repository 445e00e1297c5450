//! Follows each statement of a client from its start to its answer, for the oracles `clients` and `ledger`.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use engine::Error;
use engine::frontend::{Output, Session};
use engine::options::Options;
use engine::types::{NodeId, TableId};

use super::{Hub, now};
use crate::oracle::clients::NAME;
use crate::oracle::ledger::Pending;
use crate::oracle::readiness::Wait;
use crate::oracle::statements::{Scene, Ticket};
use crate::statement::{Kind, kind};

/// A statement that a client has begun. Without an answer its outcome is unknown.
pub(crate) struct Followed {
    hub: Hub,
    /// None: the run started from stores, so no model exists.
    ticket: Option<Ticket>,
    pub(in crate::run) pending: Option<Pending>,
    cluster_wait: Option<Wait>,
}

impl Hub {
    /// `client` begins `sql`, in a session of its own or in one of `node`.
    pub(crate) fn statement(&self, client: &str, node: Option<NodeId>, sql: &str) -> Followed {
        let cluster_wait = (kind(sql) == Some(Kind::WaitForCluster)).then(|| self.begin_cluster_wait(node));
        let state = &mut *self.state();
        let pending = state.begin_in_ledger(sql);
        let ticket = state.knows_history().then(|| state.oracles.statements.begin(now(), client, node, sql));
        if let Some(ticket) = ticket {
            state.oracles.views.begin_statement(ticket, sql, &state.meta, &state.model, &state.oracles.fills);
            state.oracles.sinks.begin_statement(ticket, now(), sql);
        }
        Followed { hub: self.clone(), ticket, pending, cluster_wait }
    }

    /// `client` begins to insert `rows` rows into `table` below the parser. A file may have been ingested before.
    pub(crate) fn load(&self, client: &str, table: &str, rows: u64, is_file: bool) -> Followed {
        let mut state = self.state();
        let ticket =
            state.knows_history().then(|| state.oracles.statements.begin_load(now(), client, table, rows, is_file));
        Followed { hub: self.clone(), ticket, pending: None, cluster_wait: None }
    }

    /// The nodes get these options at their next start.
    pub(in crate::run) fn note_options(&self, options: &Options) {
        self.state().oracles.statements.consistency.record_option(options.view_reads);
        self.note_write_limit(options);
    }

    /// A frontend runs with these options.
    pub(in crate::run) fn note_write_limit(&self, options: &Options) {
        self.state().oracles.statements.whole.allow(options);
    }

    /// The same for an ingest that began at `since`. Rows that were removed before then do not count.
    pub(in crate::run) fn ingested(&self, since: Duration, table: TableId, name: &str, rows: u64) {
        if !self.state().knows_history() {
            return;
        }
        self.check(|state| {
            // A client names its table, so the file may have gone to a newer one.
            let named = state.model.table(table).map(|known| &known.name);
            let tables = state.model.tables().filter(|one| one.id >= table && Some(&one.name) == named);
            let tables = Vec::from_iter(tables.map(|one| one.id));
            let excused = state.oracles.statements.files.check_complete(&tables, name, rows, since)?;
            state.oracles.clients.checks.excuses(NAME, excused);
            Ok(())
        });
    }
}

impl Followed {
    /// Runs `work`, which executes the statement in `session`, and notes the names that it takes for its requests.
    ///
    /// Statements of one session may overlap, so a name belongs to the statement that was being polled when the name
    /// was taken.
    pub(crate) async fn run<T>(&self, session: &Session, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let before = session.last_statement().map_or(0, |(_, number)| number);
            let polled = work.as_mut().poll(cx);
            if let (Some(ticket), Some((id, last))) = (self.ticket, session.last_statement()) {
                for number in before + 1..=last {
                    self.hub.check(|state| state.oracles.statements.add_name(ticket, (id, number)));
                }
            }
            polled
        })
        .await
    }

    /// The client has its answer.
    pub(crate) fn answered(self, answer: Result<&Output, &Error>) {
        if let (Some(wait), Ok(_)) = (&self.cluster_wait, answer) {
            self.hub.confirm_cluster_wait(wait);
        }
        if let Some(pending) = self.pending {
            self.hub.check(|state| state.end_in_ledger(pending, answer));
        }
        let Some(ticket) = self.ticket else { return };
        self.hub.check(|state| {
            let scene = Scene {
                now: now(),
                model: &state.model,
                meta: &state.meta,
                reference: state.oracles.views.reference(),
            };
            let answered = match state.oracles.statements.answer(ticket, answer, &scene) {
                // Only a count of rows is compared with the log in each case.
                Ok(None) if !matches!(answer, Ok(Output::Affected(_))) => Ok(()),
                checked => state.oracles.clients.checks.conclude(NAME, checked),
            };
            let answered = answered.and(state.oracles.sinks.end_statement(ticket, now(), answer.ok(), &state.model));
            let answered = answered.and(state.check_sinks_advance());
            answered.and(state.oracles.views.end_statement(
                ticket,
                answer.is_ok(),
                &state.meta,
                &state.model,
                &state.oracles.fills,
            ))
        });
    }
}
