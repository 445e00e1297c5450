//! Brings the [check of progress](crate::oracle::stalls) its inputs, and turns its findings into verdicts.

use std::time::Duration;

use engine::Result;
use engine::event::FillPage;
use engine::meta::view::ViewState;
use engine::types::NodeId;

use super::oracles::Oracles;
use super::{Hub, State, now};
use crate::facts::Input;
use crate::oracle::stalls::{Cause, Finding, Machines, Part, Scene, Sent, Stalls, Waiting};
use crate::oracle::{LIVENESS, STALLS, Violation};
use crate::outcome::account::Skip;
use crate::outcome::report::Stall;
use crate::run::cluster::CLIENTS;
use crate::text::with_region_names;

/// The kind of the event that marks a stall in the timeline.
pub(crate) const STALL: &str = "stall";

impl Hub {
    /// Takes a sample, and reports the stalls that it finds.
    pub(in crate::run) fn sample_progress(&self, machines: Machines) {
        self.state().with_stalls(now(), |stalls, scene| stalls.sample(scene, machines));
        self.report_stalls();
    }

    /// A fault affects `part` from now on, for the time `lasts`. A survey would miss it.
    pub(in crate::run) fn touch(&self, part: Part, cause: Cause, lasts: Duration) {
        self.state().oracles.stalls.touch(part, cause, now(), lasts);
    }

    /// See [`Stalls::silence`].
    pub(in crate::run) fn silence(&self, link: Part, lasts: Duration) {
        self.state().oracles.stalls.silence(link, now(), lasts);
    }

    /// See [`Stalls::begin_statement`].
    pub(in crate::run) fn await_answer(&self, client: &str, what: Sent, route: (NodeId, Option<NodeId>)) -> Waiting {
        self.state().with_stalls(now(), |stalls, scene| stalls.begin_statement(scene, client, what, route))
    }

    /// See [`Stalls::crowd_out`].
    pub(in crate::run) fn crowd_out(&self, waiting: &Waiting) {
        self.state().oracles.stalls.crowd_out(waiting, now());
    }

    pub(in crate::run) fn end_wait(&self, waiting: Waiting, has_succeeded: bool) {
        self.state().with_stalls(now(), |stalls, scene| stalls.end_statement(scene, waiting, has_succeeded));
        self.report_stalls();
    }

    /// Awaits a request of the simulator itself, to which the cluster owes an answer as it does to a client.
    pub(in crate::run) async fn answer_to<T>(&self, what: Sent, request: impl Future<Output = Result<T>>) -> Result<T> {
        let waiting = self.await_answer("", what, (CLIENTS, None));
        let answer = request.await;
        self.end_wait(waiting, answer.is_ok());
        answer
    }

    /// See [`Stalls::abandon_statements`].
    pub(in crate::run) fn abandon_statements(&self) {
        self.state().with_stalls(now(), |stalls, scene| stalls.abandon_statements(scene));
    }

    /// Ends the stalls with the run. If the run `has_failed` otherwise, returns the first as further evidence.
    pub(in crate::run) fn close_stalls(&self, has_failed: bool) -> Vec<String> {
        self.state().with_stalls(now(), |stalls, scene| stalls.close(scene));
        if !has_failed {
            self.report_stalls();
        }
        let first = self.state().oracles.stalls.take_findings().into_iter().min_by_key(|finding| finding.since);
        let Some(first) = first else { return Vec::new() };
        self.mark_stall(&first);
        first.violation().evidence.into_iter().take(3).collect()
    }

    /// A wait has timed out. A stall in overtime is its cause, and so the run's failure.
    pub(in crate::run) fn blame_open_stall(&self) {
        self.state().with_stalls(now(), |stalls, scene| stalls.close(scene));
        let findings = self.state().oracles.stalls.take_findings();
        for finding in findings {
            self.mark_stall(&finding);
            self.state().fail_by_stall(&finding);
        }
    }

    /// Checks the stalls that were found.
    pub(in crate::run) fn report_stalls(&self) {
        let findings = self.state().oracles.stalls.take_findings();
        for finding in findings {
            self.mark_stall(&finding);
            if self.state().judge_stall(&finding) {
                self.0.pulse.send_modify(|count| *count += 1);
            }
        }
    }

    fn mark_stall(&self, finding: &Finding) {
        if self.state().is_exempt(LIVENESS) {
            return;
        }
        let name = with_region_names(self.state().model.names(), finding.name.trim_end_matches(','));
        let text = format!("since_us={} {name}", finding.since.as_micros());
        self.0.trace.event(now(), 0, STALL, text.as_bytes(), format_args!("{text}"));
    }
}

impl State {
    /// Whether the catalog has a view or an index as filling, or a split as running.
    pub(in crate::run) fn has_open_fill(&self) -> bool {
        let has_view = self.meta.views().any(|(_, view)| view.state == ViewState::Filling);
        let has_index = || self.meta.tables().any(|table| table.indexes.values().any(|index| !index.is_ready));
        self.knows_history() && (has_view || has_index() || self.meta.siblings().next().is_some())
    }

    /// Checks the work of a fill. Only what may have interrupted the fill lets it read rows again.
    pub(super) fn check_page(&mut self, at: Duration, node: NodeId, page: &FillPage<'_>) -> Result<(), Violation> {
        let State { model, meta, oracles: Oracles { stalls, fills, views, sources, sinks, rereads, .. }, .. } = self;
        let scene = Scene { now: at, model, meta, fills, views, sources, sinks };
        let may_interrupt = |leg, since| stalls.may_interrupt(scene, leg, page.region, since);
        rereads.check(model, fills, node, page)?;
        rereads.check_effort(at, model, fills, page, &may_interrupt)
    }

    pub(super) fn follow_progress(&mut self, at: Duration, input: Input<'_>) {
        self.with_stalls(at, |stalls, scene| stalls.follow(scene, input));
    }

    /// Returns whether the stall has failed the run.
    fn judge_stall(&mut self, finding: &Finding) -> bool {
        if !self.is_exempt(LIVENESS) && self.bounds.tolerate(finding.overrun()) {
            self.checks.excused(STALLS, Skip::Slow);
            return false;
        }
        self.fail_by_stall(finding)
    }

    /// Returns whether the stall is the run's first failure.
    fn fail_by_stall(&mut self, finding: &Finding) -> bool {
        let is_first = !self.is_exempt(LIVENESS) && self.failure().is_none();
        self.conclude(STALLS, Err(finding.violation()));
        if is_first {
            let last_progress = "the work last advanced".to_string();
            self.verdict.set_stall(Stall {
                since_ms: finding.since.as_millis() as u64,
                last_progress,
                ..Stall::default()
            });
        }
        is_first
    }

    fn with_stalls<T>(&mut self, now: Duration, call: impl FnOnce(&mut Stalls, Scene<'_>) -> T) -> T {
        let State { model, meta, oracles: Oracles { stalls, fills, views, sources, sinks, .. }, .. } = self;
        call(stalls, Scene { now, model, meta, fills, views, sources, sinks })
    }
}
