//! Adds nodes to the cluster and removes them, as an operator does.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Injection, Injector};
use crate::run::hub::pending::Awaited;
use crate::scenario::target::Target;

const POLL: Duration = Duration::from_millis(10);

impl Injector {
    /// A step ends when the node has joined.
    pub(super) async fn add_nodes(&self, injection: &Injection, target: &Target) -> bool {
        let nodes = self.nodes(&injection.name, target, injection.it);
        let added = nodes.into_iter().filter(|node| self.cluster.add(*node)).count();
        self.credit(&injection.label, added as u64);
        if injection.is_step {
            self.until_joined().await;
        }
        added > 0
    }

    /// A step ends when meta has answered.
    pub(super) async fn remove_nodes(&self, injection: &Injection, target: &Target) -> bool {
        let nodes = self.nodes(&injection.name, target, injection.it);
        let has_target = !nodes.is_empty();
        let (injector, source, label) = (self.clone(), injection.source.clone(), injection.label.clone());
        let (running, ended) = oneshot::channel::<()>();
        let region = injection.it.region;
        self.rule_awaits(&source, region, Awaited::Removal);
        self.shared().statements.push(madsim::task::spawn(async move {
            let _running = running;
            // The replicas may need a node that another rule adds at this moment.
            madsim::time::sleep(POLL).await;
            injector.until_joined().await;
            for node in nodes {
                let sql = format!("ADMIN REMOVE NODE {}", node.0);
                injector.clone().send_statement(source.clone(), label.clone(), sql).await?;
            }
            injector.rule_has_got(&source, region, &Awaited::Removal);
            Ok(())
        }));
        if injection.is_step {
            let _ = ended.await;
        }
        has_target
    }

    async fn until_joined(&self) {
        let is_awaited = |node| self.cluster.is_joining(node) && !self.shared().kept_down.contains(&node);
        while self.cluster.members().into_iter().any(is_awaited) {
            madsim::time::sleep(POLL).await;
        }
    }
}
