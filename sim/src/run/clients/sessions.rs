//! The frontend and the current session of each client.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::frontend::{Frontend, Session};
use engine::types::{NodeId, ViewReads};
use futures::FutureExt;

use crate::oracle::statements::LATEST_READERS;
use crate::run::cluster::Cluster;
use crate::scenario::clients::{Client, Clients, settings};

/// Opens the session of a client at its first use.
#[derive(Default)]
pub(super) struct Sessions {
    settings: Clients,
    open: BTreeMap<String, Open>,
}

struct Open {
    frontend: Frontend,
    session: Session,
    /// The statements that the session may still take. `None` is no limit.
    left: Option<u64>,
    /// The client's `SET` statements. A new session starts with them, as in a connection pool.
    set: Vec<String>,
}

impl Sessions {
    pub(super) fn new(settings: Clients) -> Sessions {
        Sessions { settings, open: BTreeMap::new() }
    }

    /// The current session of `client`.
    pub(super) fn current(&mut self, cluster: &Cluster, client: &str) -> Session {
        self.of(cluster, client).session.clone()
    }

    /// Counts a statement that `client` is about to send, and replaces its session if that is used up.
    pub(super) fn count(&mut self, cluster: &Cluster, client: &str) {
        let own_frontend = self.settings(client).filter(|settings| settings.protocol.is_none());
        let Some(limit) = own_frontend.and_then(|settings| settings.session_statements) else {
            return;
        };
        let open = self.of(cluster, client);
        if open.left == Some(0) {
            (open.session, open.left) = (open.frontend.session(), None);
            for set in &open.set {
                let done = open.session.execute(set).now_or_never();
                assert!(matches!(done, Some(Ok(_))), "a SET that succeeded before succeeds again, and does not wait");
            }
        }
        open.left = Some(open.left.unwrap_or(limit).saturating_sub(1));
    }

    /// Notes a statement of `client` that succeeded without rows.
    pub(super) fn done(&mut self, client: &str, sql: &str) {
        if let Some(open) = self.open.get_mut(client).filter(|open| open.left.is_some())
            && engine::sql::parse(sql).is_ok_and(|statement| statement.is_setting())
        {
            open.set.push(sql.to_string());
        }
    }

    /// What the scenario says about `client`.
    pub(super) fn settings(&self, client: &str) -> Option<&Client> {
        settings(&self.settings, client)
    }

    /// The deadline that the scenario gives the statements of `client`.
    pub(super) fn deadline(&self, client: &str) -> Option<Duration> {
        Some(settings(&self.settings, client)?.within?.duration())
    }

    fn of(&mut self, cluster: &Cluster, client: &str) -> &mut Open {
        self.open.entry(client.to_string()).or_insert_with(|| {
            let frontend = match settings(&self.settings, client) {
                Some(own) => {
                    cluster.new_frontend(own.node(client, cluster.ids().len() as u32).map(|node| NodeId(node.into())))
                }
                None => cluster.clients().clone(),
            };
            let session = frontend.session();
            session.set_view_reads(LATEST_READERS.contains(&client).then_some(ViewReads::Latest));
            Open { session, frontend, left: None, set: Vec::new() }
        })
    }
}
