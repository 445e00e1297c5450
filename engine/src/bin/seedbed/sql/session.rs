//! A SQL session that outlives its node.

use std::io::IsTerminal;
use std::time::Duration;

use engine::error::Result;
use engine::protocol::{Request, Response, SqlAnswer};
use engine::sql::Statement;
use engine::types::NodeId;

use super::progress;
use crate::client::{Client, unexpected_answer};

pub struct Session<'a> {
    client: &'a Client,
    timeout: Duration,
    /// The node that has the session, and its number there.
    home: Option<(NodeId, u64)>,
    /// The SET statements so far. A session on another node starts with them.
    settings: Vec<String>,
}

impl<'a> Session<'a> {
    pub fn new(client: &'a Client, timeout: Duration) -> Session<'a> {
        Session { client, timeout, home: None, settings: Vec::new() }
    }

    /// Runs one statement. If its node dies before it answers, only a statement that changes nothing is sent again.
    pub async fn execute(&mut self, sql: &str) -> Result<SqlAnswer> {
        // The node reports a statement that does not parse.
        let parsed = engine::sql::parse(sql).ok();
        let within = parsed.as_ref().map_or(self.timeout, |statement| statement.patience(self.timeout));
        let is_repeatable = parsed.as_ref().is_none_or(|statement| !statement.class().changes_data());
        let client = self.client;
        let mut failover = client.failover(is_repeatable);
        let answer = loop {
            let node = failover.node().await?;
            let attempt = match &parsed {
                Some(Statement::WaitFor { what, .. }) if std::io::stderr().is_terminal() => tokio::select! {
                    biased;
                    answer = self.execute_on(node, sql, within) => answer,
                    never = progress::show(client, node, what) => match never {},
                },
                _ => self.execute_on(node, sql, within).await,
            };
            match attempt {
                Ok(answer) => break answer,
                Err(err) => failover.recover(node, err).await?,
            }
        };
        if parsed.is_some_and(|parsed| parsed.is_setting()) {
            self.settings.push(sql.to_owned());
        }
        Ok(answer)
    }

    async fn execute_on(&mut self, node: NodeId, sql: &str, within: Duration) -> Result<SqlAnswer> {
        let mut number = self.home.filter(|(home, _)| *home == node).map_or(0, |(_, number)| number);
        // A node that has restarted, or has forgotten the session, opens a new one. The last SET finds that out.
        let mut has_settings = number != 0;
        if has_settings && let Some(last) = self.settings.last() {
            let current = send(self.client, node, number, last, self.timeout).await?.session;
            has_settings = std::mem::replace(&mut number, current) == current;
        }
        if !has_settings {
            for setting in &self.settings {
                number = send(self.client, node, number, setting, self.timeout).await?.session;
            }
        }
        let answer = send(self.client, node, number, sql, within).await?;
        self.home = Some((node, answer.session));
        Ok(answer)
    }
}

/// Runs `sql` in that session of `node`; in a new one for 0.
pub(super) async fn send(
    client: &Client,
    node: NodeId,
    session: u64,
    sql: &str,
    within: Duration,
) -> Result<SqlAnswer> {
    match client.call_node(node, Request::Sql { session, sql: sql.to_owned() }, within).await? {
        Response::Sql(answer) => Ok(answer),
        _ => Err(unexpected_answer()),
    }
}
