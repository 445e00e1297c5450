//! Users, and the clients that log in as them on the PostgreSQL port.

use super::script::NODE_FAILED;
use super::topics;
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::build::named;
use crate::scenario::clients::Client;

/// The name, the protocol and the user of each client.
const CLIENTS: [(&str, &str, &str); 4] = [
    ("simple", "postgres", "root"),
    ("extended", "postgres_extended", "root"),
    (READER, "postgres", "guest"),
    ("writer", "postgres", "app"),
];

/// The client whose user may only read.
const READER: &str = "reader";

/// The verifier of the password `sesame`, with one iteration, so that a login costs little CPU.
const VERIFIER: &str = "SCRAM-SHA-256$1:c2FsdA==$lZU05lXPhDPuT5ol93bHrgyEAVEDFH3Wtdn9MH8E1dw=:2f49cWsiNk9DEeogN8XfxwNNZVXDWKRO22cNpjFcGTw=";

impl Walk {
    pub(super) fn create_users(&mut self) {
        if self.clients.postgres_percent > 0 {
            self.push(Statement::new(format!("CREATE USER root PASSWORD '{VERIFIER}' ROLE admin")));
            self.push(Statement::new(format!("CREATE USER guest PASSWORD '{VERIFIER}' ROLE read_only")));
        }
    }

    /// Creates the user of [`Walk::by_writer`].
    pub(super) fn create_writer(&mut self) {
        if self.clients.postgres_percent > 0 {
            self.join_all();
            self.push(Statement::new(format!("CREATE USER app PASSWORD '{VERIFIER}' ROLE read_write")));
        }
    }

    /// `statement` for a client whose user has the role `read_write`.
    pub(super) fn by_writer(&mut self, statement: Statement) -> Statement {
        self.by_postgres_client(3, statement)
    }

    /// Whether a statement that names no client goes through the port.
    pub(super) fn draws_postgres(&self, statement: &Statement) -> bool {
        self.clients.postgres_percent > 0
            && statement.client.is_none()
            && self.dice.percent(self.clients.postgres_percent)
    }

    /// `statement` for a client that may write.
    pub(super) fn by_postgres(&mut self, statement: Statement) -> Statement {
        self.by_postgres_client(self.dice.range(0, 1) as usize, statement)
    }

    fn by_postgres_client(&mut self, client: usize, statement: Statement) -> Statement {
        let (name, protocol, user) = CLIENTS[client];
        let [user, password] = [user, "sesame"].map(|text| Some(text.to_string()));
        let settings = Client { protocol: Some(named(protocol)), user, password, ..Client::default() };
        self.scenario.cluster.clients.insert(name.to_string(), settings);
        self.note("client", protocol);
        let statement = Statement { client: Some(name.to_string()), node: Some(self.target()), ..statement };
        // A table may change between the description of a statement and its rows.
        statement.within(self.deadline_ms().max(500)).or(NODE_FAILED).or_if(self.is_racing, &["unsupported"])
    }

    /// The read-only user tries to write.
    pub(super) fn forbidden_write(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable()).filter(|_| self.clients.postgres_percent > 0);
        let Some(table) = table else { return false };
        let write = self.by_postgres_client(2, Statement::refused(&self.certain_write(&table), "permission_denied"));
        self.aim(&topics::WRITE, &table.name);
        self.push(write);
        true
    }

    /// Creates, alters and drops a user that no client logs in as.
    pub(super) fn change_user(&mut self) -> bool {
        if self.clients.postgres_percent == 0 {
            return false;
        }
        // Their results must not push out that of a statement in the background.
        self.join_all();
        let name = self.name("u");
        let changes =
            [format!("CREATE USER {name}"), format!("ALTER USER {name} ROLE read_write"), format!("DROP USER {name}")];
        for sql in changes.into_iter().take(self.dice.range(1, 3) as usize) {
            self.push(Statement::new(sql));
        }
        true
    }
}
