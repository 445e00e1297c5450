//! Finds the job that a scenario names by its view, its index or the table that it splits, as in `PAUSE JOB OF delays`.

use std::time::Duration;

use engine::catalog::TableDef;
use engine::error::{Error, Invalid};
use engine::meta::ProcedureState;

use super::relations::Relations;
use super::{Hub, State};
use crate::statement::job::with_id;

impl Hub {
    /// As [`State::with_job_id`], but waits up to `timeout` for a job that meta is about to start.
    pub(crate) async fn with_job_id(&self, sql: &str, timeout: Duration) -> String {
        let mut pulse = self.pulse();
        let is_early = || self.state().relations().precedes_its_job(sql);
        if is_early() {
            let started = async { while is_early() && pulse.changed().await.is_ok() {} };
            // After the timeout the engine refuses the statement.
            let _ = madsim::time::timeout(timeout, started).await;
        }
        self.state().with_job_id(sql)
    }

    /// The statement to send next, if the engine refused `sent` because a refill replaced the job while it was on its
    /// way. `named` is the statement with the job's name.
    pub(crate) fn with_later_job_id(&self, named: &str, sent: &str, refusal: Option<&Error>) -> Option<String> {
        let Some(Error::Invalid { code: Invalid::OutOfRange, .. }) = refusal else { return None };
        let now = self.state().with_job_id(named);
        (now != sent).then_some(now)
    }
}

impl State {
    /// `sql` with the id of the job that it names. Without such a job the id is 0, which the engine refuses.
    pub(crate) fn with_job_id(&self, sql: &str) -> String {
        with_id(sql, |name| self.relations().job_of(name).unwrap_or(0)).into_owned()
    }
}

impl Relations<'_> {
    /// Of a view with a successor, the successor's job.
    fn job_of(self, name: &str) -> Option<u64> {
        let of_view = self.meta.views().filter(|(table, _)| table.name == name).last().map(|(_, view)| view.job);
        let of_index = |table: &TableDef| Some(table.indexes.get(&table.schema.index(name)?.id)?.job);
        let of_split = || Some(self.meta.splits().get(&self.meta.table(name)?.id)?.id);
        of_view.or_else(|| self.meta.tables().find_map(of_index)).or_else(of_split).map(|job| job.0)
    }

    fn is_creating_view(self, name: &str) -> bool {
        let mut creations = self.meta.procedures().filter(|procedure| procedure.state.is_creating());
        creations.any(|procedure| procedure.whole().view.is_some() && procedure.whole().public_name() == name)
    }

    /// Whether `sql` names a view or an index that is being created and has no job yet. A region begins its backfill
    /// as soon as it has the index, but the job starts only when all regions have it.
    fn precedes_its_job(self, sql: &str) -> bool {
        let mut is_early = false;
        with_id(sql, |name| {
            let is_created = self.meta.procedures().any(|procedure| match &procedure.state {
                ProcedureState::Altering { schema, .. } => schema.index(name).is_some(),
                _ => {
                    procedure.kind() == "create_table"
                        && procedure.subject.table().is_some_and(|table| table.public_name() == name)
                }
            });
            is_early = is_created && (self.job_of(name).is_none() || self.is_creating_view(name));
            0
        });
        is_early
    }
}
