//! Reports to the run's [account](crate::outcome::account).

use super::{Hub, State};
use crate::oracle::{NAMES, PARTS, RESULTS};
use crate::outcome::account::{Account, Demand, Need, Skip};
use crate::outcome::cause::{Cause, Failed};
use crate::outcome::report::FailedCheck;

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
        state.failed_checks.push(FailedCheck {
            signature,
            cause: Some(failed.cause.clone()),
            statement: Some(statement.to_string()),
        });
        failed
    }
}

impl State {
    /// The account so far, with the checks of all oracles. The `idle` oracles had something to check before the ending, and
    /// did not.
    pub(in crate::run) fn full_account(&self, idle: &[String]) -> Account {
        let checks = self.all_checks();
        let mut account = self.account.clone();
        account.entry(&Demand::oracle(RESULTS)).remark = self.oracles.statements.remark();

        for part in NAMES.iter().chain(PARTS) {
            let demand = Demand::oracle(part);
            let entry = account.entry(&demand);
            if self.lacks_history_for(part) {
                // The checks after the loss of the history have compared with an incomplete model.
                let valid = &self.verdict.checks_with_history;
                entry.add_counts(&valid.entry(part));
                entry.skip(Skip::NoHistory, checks.ran(part).saturating_sub(valid.ran(part)).max(1));
                entry.need = Need::Optional;
            } else if self.verdict.exempted.contains_key(*part) {
                account.list(demand, Need::Optional).skip(Skip::Exempt, checks.ran(part).max(1));
            } else if idle.iter().any(|name| name == part) {
                entry.add_counts(&checks.entry(part));
                let edit = "Insert a row, and wait for each view and index";
                account.void(&demand, Skip::NotReached, format!("the oracle {part} checked nothing. {edit}"));
            } else {
                entry.add_counts(&checks.entry(part));
                if entry.is_zero() {
                    entry.need = Need::Optional;
                    entry.skip(Skip::NothingToCheck, u64::from(entry.skipped.is_empty()));
                }
            }
        }
        account
    }
}
