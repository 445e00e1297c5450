//! On meta's leader: plans each outdated sink or view over its new feeders, and starts its refill.
//!
//! Not here: when a view is outdated, and when it is due (`meta::state::sinks`).

use std::collections::BTreeSet;
use std::convert::Infallible;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use seedbed_io::runtime::sleep;

use crate::catalog::SinkStep;
use crate::error::{Error, Invalid};
use crate::frontend::Frontend;
use crate::meta::{Machine, Renewal, Service};
use crate::types::TableId;

/// Drives all renewals, until the future is dropped.
pub(super) async fn run(frontend: &Frontend, machine: &Machine, service: &Service) -> Infallible {
    let mut changes = machine.changes();
    let mut driven = BTreeSet::new();
    let mut drives = FuturesUnordered::new();
    loop {
        let due =
            machine.read(|state| Vec::from_iter(state.outdated_views().filter(|id| state.renewal(*id).is_some())));
        for view in due {
            if driven.insert(view) {
                drives.push(drive(view, frontend, machine, service).map(move |()| view).boxed());
            }
        }
        tokio::select! {
            biased;
            Some(view) = drives.next() => {
                driven.remove(&view);
            }
            _ = changes.changed() => {}
        }
    }
}

async fn drive(id: TableId, frontend: &Frontend, machine: &Machine, service: &Service) {
    let mut backoff = frontend.options().pauses();
    while let Some(Renewal { view, newest_feeder }) = machine.read(|state| state.renewal(id)) {
        let logged = match frontend.plan_renewal(&view).await {
            Ok(table) => service.change_sinks(SinkStep::Renew { of: id, table: Box::new(table) }).await,
            Err(Error::Invalid { code, message, .. })
                if !matches!(code, Invalid::UnknownTable | Invalid::ViewNotReady) =>
            {
                let reason = format!("it cannot follow the change of its feeder: {message}");
                service.change_sinks(SinkStep::Abandon { view: id, newest_feeder, reason }).await
            }
            Err(err) => Err(err),
        };
        if let Err(error) = logged {
            tracing::warn!(view = %view.name, %error, "a view cannot follow its feeder yet");
            sleep(backoff.next_pause()).await;
        }
    }
}
