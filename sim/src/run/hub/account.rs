//! Reports to the run's [account](crate::outcome::account).

use super::{Hub, State};
use crate::oracle::{CUTS, IDLING, Oracle, READS, REREADS, RESULTS, ViewOracle, images, ledger, sinks};
use crate::outcome::account::{Account, Demand, Need, Skip};
use crate::outcome::cause::{Cause, Failed};
use crate::outcome::full::FailedCheck;

impl Hub {
    /// Reports a check that held, or why it did not run.
    pub(in crate::run) fn account(&self, demand: &Demand, checked: Result<(), Skip>) {
        self.state().account.report(demand, checked);
    }

    /// Reports a check that ran.
    pub(in crate::run) fn conclude(&self, demand: &Demand, holds: bool) {
        self.state().account.conclude(demand, holds);
    }

    /// Records the statement of a failure. The result's cause tells it from the other queries on its line.
    pub(in crate::run) fn blame(&self, mut failed: Failed, statement: &str) -> Failed {
        let mut state = self.state();
        if let Cause::Step(line) = failed.cause {
            let before = state.queries.iter().filter(|(at, _)| *at == line).position(|(_, sql)| sql == statement);
            failed.cause = Cause::on_line(line, before.unwrap_or(0) + 1);
        }
        let signature = failed.cause.signature(failed.outcome, &state.scenario);
        state.failed_checks.push(FailedCheck { signature, statement: Some(statement.to_string()) });
        failed
    }
}

impl State {
    /// The account so far, with the counts that the oracles keep themselves. The `idle` oracles had something to check
    /// before the ending, and did not.
    pub(in crate::run) fn account_with_oracles(&mut self, idle: &[String]) -> Account {
        let mut account = self.account.clone();
        *account.entry(&Demand::oracle(RESULTS)) = self.checkers.statements.checked_results();
        *account.entry(&Demand::oracle(ledger::NAME)) = self.checkers.ledger.account();
        let reads = account.entry(&Demand::oracle(READS));
        reads.checked = self.ledger().evaluations() - self.ledger().unread;
        reads.skip(Skip::NotReached, self.ledger().unread);
        for skip in self.checkers.damage.excused.iter().chain(&self.checkers.promises.excused) {
            account.report(&Demand::oracle(images::NAME), Err(*skip));
        }
        *account.entry(&Demand::oracle(CUTS)) = self.views.checked_cuts();
        *account.entry(&Demand::oracle(REREADS)) = self.checkers.rereads.account.clone();
        *account.entry(&Demand::oracle(IDLING)) = self.checkers.idling.account.clone();
        account.entry(&Demand::oracle(ViewOracle::NAME)).skip(Skip::Uncomputable, self.views.uncomputable);
        account
            .entry(&Demand::oracle(sinks::NAME))
            .skip(Skip::LostByBroker, self.checkers.sinks.excused(&self.meta, &self.model));

        for (name, checks) in self.evaluations() {
            let demand = Demand::oracle(&name);
            if idle.contains(&name) {
                account.void(&demand, Skip::NotReached, format!("the oracle {name} checked nothing"));
            } else if self.is_exempt(&name) {
                let skip = if self.lacks_history_for(&name) { Skip::NoHistory } else { Skip::Exempt };
                account.list(demand, Need::Optional).skip(skip, checks.max(1));
            } else if checks == 0 {
                account.entry(&demand).need = Need::Optional;
            } else {
                account.entry(&demand).checked = checks;
            }
        }

        for name in crate::oracle::NAMES.iter().chain(crate::oracle::PARTS) {
            let entry = account.entry(&Demand::oracle(name));
            entry.skip(Skip::NothingToCheck, u64::from(entry.is_zero() && entry.skipped.is_empty()));
        }
        account
    }
}
