//! Only an admin can stop or drop a sink, also by a statement on its job or on something that it reads.

use super::Sink;
use crate::access::Role;
use crate::catalog::successors;
use crate::error::{Error, Invalid, Result};
use crate::frontend::Session;
use crate::frontend::deadline::Deadline;
use crate::protocol::meta::ViewPhase;
use crate::sql::{JobVerb, Statement};

impl Session {
    /// Refuses a statement that would harm a sink that it does not name.
    pub(in crate::frontend) async fn guard_sinks(&self, statement: &Statement, deadline: Deadline) -> Result<()> {
        self.require_admin_for_sinks(statement, deadline).await?;
        let Statement::Job { id, verb: JobVerb::Cancel } = statement else { return Ok(()) };

        // A cancelled fill drops its table. No later sink could delete the keys of this one.
        let sinks = Sink::all(&self.frontend().routes().views(deadline).await?);
        let is_refilling = |sink: &&Sink| sink.def.refill.is_some() && sink.status.state == ViewPhase::Filling;
        let Some(sink) = sinks.iter().filter(is_refilling).find(|sink| sink.status.job.0 == *id) else { return Ok(()) };
        let name = &sink.status.view.name;
        let message = format!("the refill of sink {name} cannot be cancelled; PAUSE JOB {id}, or DROP SINK {name}");
        Err(Error::invalid(Invalid::Unsupported, message))
    }

    /// Demands the role `admin` if `statement` would stop, slow or drop a sink that it does not name.
    async fn require_admin_for_sinks(&self, statement: &Statement, deadline: Deadline) -> Result<()> {
        let changed = match statement {
            _ if self.login().is_none() => return Ok(()),
            Statement::DropTable { name, cascade: true, .. } | Statement::DropView { name, cascade: true, .. } => {
                Some(name)
            }
            // The new query may fail, or read a paused view.
            Statement::ReplaceView(view) => Some(&view.name),
            Statement::Job { .. } => None,
            _ => return Ok(()),
        };
        let frontend = self.frontend();
        let views = frontend.routes().views(deadline).await?;
        let successors = successors(views.iter().map(|status| &status.view));

        for sink in Sink::all(&views) {
            let upstream = sink.upstream(&views);
            let mut is_hit = changed.is_some_and(|name| upstream.contains(name));
            if let Statement::Job { id, verb } = statement {
                let serving = views.iter().find(|status| status.job.0 == *id && !successors.contains(&status.view.id));
                let feeds = serving.is_some_and(|status| upstream.contains(status.view.public_name()));
                is_hit = sink.status.job.0 == *id || feeds && !matches!(verb, JobVerb::Resume);
            }

            // A view that is being refilled is not listed, and may read anything.
            let mut legs = views.iter().flat_map(|status| &status.view.view).flat_map(|def| def.scans());
            let is_listed = |name: &String| views.iter().any(|status| status.view.name == *name);
            is_hit |= changed.is_some()
                && legs.any(|leg| upstream.contains(&leg.name) && leg.reads_view && !is_listed(&leg.name));
            if is_hit {
                let action = format!("{} that affects sink {}", statement.class().name, sink.status.view.name);
                return self.frontend().require(Role::Admin, &action, deadline).await;
            }
        }
        Ok(())
    }
}
