//! Sends the statements of a [`Fault::Sql`](crate::scenario::fault::Fault::Sql), each until it succeeds.
//!
//! They run beside the steps, and may be answered in the calm. If one of a rule fails, the run ends at once. The failure of a
//! branch's statement waits for the calm.

use engine::frontend::Output;
use engine::types::RegionId;

use super::{Injection, Injector};
use crate::outcome::account::{Demand, Kind};
use crate::outcome::cause::Cause;
use crate::outcome::effect::Unit;
use crate::outcome::injected::Source;
use crate::run::answers::changed;
use crate::run::hub::pending::Awaited;
use crate::run::steps::{Failed, PATIENCE, failed};
use crate::scenario::rule_sql;

/// The statements of one injection.
struct Sender {
    injector: Injector,
    source: Source,
    /// The region of the rule's trigger.
    region: Option<RegionId>,
    label: String,
    /// They are of a rule, which has not taken effect yet.
    is_awaited: bool,
}

impl Injector {
    /// Starts the workload that `sql` names, or a task that sends its statements.
    pub(super) fn start_sql(&self, Injection { source, label, it, .. }: &Injection, sql: &str) {
        if let Some(workload) = rule_sql::started_workload(sql) {
            self.rule_awaits(source, it.region, Awaited::Write(workload.to_string()));
            self.hub.start_workload(workload);
            return self.credit(label, 1);
        }

        self.rule_awaits(source, it.region, Awaited::Steps);
        if let Source::Rule(rule) = source {
            self.hub.state().rules.begin_work(rule);
        }
        let (source, label) = (source.clone(), label.clone());
        let sender = Sender { injector: self.clone(), source, region: it.region, label, is_awaited: true };
        let task = madsim::task::spawn(sender.run(rule_sql::statements(sql)));
        self.shared().statements.push(task);
    }

    pub(super) async fn send_statement(self, source: Source, label: String, sql: String) -> Result<Output, Failed> {
        let named = sql;
        let mut sql = self.hub.with_job_id(&named, PATIENCE).await;
        let of_source = |failed| match &source {
            Source::Rule(name) => Failed { cause: Cause::Rule(name.clone()), ..failed },
            Source::Branch(_) => Failed { cause: Cause::Branch, ..failed },
            Source::Step(_) | Source::Storm(_) => failed,
        };
        let before = crate::run::refusal::Before::now(&self.clients);
        let answer = loop {
            let answer = self.clients.execute(&label, &sql, PATIENCE).await;
            match self.hub.with_later_job_id(&named, &sql, answer.as_ref().err()) {
                Some(later) => sql = later,
                None => break answer,
            }
        };
        let wrong = |err| failed(&err, format!("{label}: {sql}: {err}"));
        let refused = |err| before.failure(&self.clients, &sql, &err, format!("{label}: {sql}: {err}"));
        let output = answer.map_err(refused).map_err(of_source)?;
        if let Source::Rule(rule) = &source {
            self.hub.state().journal.answered(rule, &sql, &output);
        }
        self.credit(&label, 1);
        self.clients.learn().await.map_err(wrong).map_err(of_source).map(|()| output)
    }

    /// Waits for the answers to the statements that were sent so far.
    pub(crate) async fn answered(&self) -> Result<(), Failed> {
        let statements = std::mem::take(&mut self.shared().statements);
        for statement in statements {
            statement.await.expect("the task is never aborted, and a panic ends the run")?;
        }
        Ok(())
    }
}

impl Sender {
    async fn run(mut self, statements: Vec<String>) -> Result<(), Failed> {
        let mut sent = self.send_all(statements).await;
        if let (Source::Rule(_), Err(failed)) = (&self.source, &sent) {
            self.injector.hub.fail_rule(failed.clone());
            sent = Ok(());
        }
        self.take_effect();
        sent
    }

    async fn send_all(&mut self, statements: Vec<String>) -> Result<(), Failed> {
        for (number, sql) in (1..).zip(statements) {
            // The fill must not wait for a statement that waits for the fill.
            if self.injector.may_wait_for_its_fill(&self.source, self.region, &sql) {
                self.take_effect();
            }

            let Sender { injector, source, label, .. } = &*self;
            let truncated = injector.hub.state().relations().rows_to_truncate(&sql);
            let output = injector.clone().send_statement(source.clone(), label.clone(), sql).await?;
            if let (Some(rows), Source::Rule(rule)) = (changed(&output, truncated), source) {
                let rule = Demand::new(Kind::Rule, rule);
                injector.hub.state().account.entry(&rule).effects.add_write(Unit::Writes, Some(number), rows);
            }
        }
        Ok(())
    }

    /// Nothing waits for the statements any more.
    fn take_effect(&mut self) {
        let Source::Rule(rule) = &self.source else { return };
        if std::mem::take(&mut self.is_awaited) {
            self.injector.hub.state().rules.end_work(rule);
        }
        self.injector.end_steps(rule, self.region);
    }
}
