//! Why the nodes of a region have last refused a request. Pure.
//!
//! The last error before a timeout is often only that of a follower or a dead node. The leader's refusal says more.

use std::collections::BTreeMap;
use std::time::Duration;

use seedbed_io::runtime::Instant;

use crate::error::Error;
use crate::types::{NodeId, RegionId};

/// A statement that still waits has met its refusal again by then.
const KEPT: Duration = Duration::from_secs(60);

/// An error names at most this many nodes.
const NAMED_MAX: usize = 8;

#[derive(Default)]
pub(in crate::frontend) struct Refusals {
    by_region: BTreeMap<RegionId, BTreeMap<NodeId, (Instant, String)>>,
}

impl Refusals {
    pub(crate) fn record(&mut self, region: RegionId, node: NodeId, err: &Error, now: Instant) {
        let Error::Busy { what } = err else { return };
        if !self.by_region.contains_key(&region) {
            self.by_region.retain(|_, nodes| nodes.values().any(|(at, _)| now - *at < KEPT));
        }
        self.by_region.entry(region).or_default().insert(node, (now, what.clone()));
    }

    /// The region has answered.
    pub(crate) fn forget(&mut self, region: RegionId) {
        self.by_region.remove(&region);
    }

    /// Adds each node's last refusal `since` then to the `timeout`, which may name one already.
    pub(crate) fn explain(
        &self,
        mut timeout: Error,
        is_asked: impl Fn(RegionId) -> bool,
        since: Instant,
        named: Option<&Error>,
    ) -> Error {
        let regions = self.by_region.iter().filter(|(region, _)| is_asked(**region));
        let recent = regions.flat_map(|(_, nodes)| nodes).filter(|(_, (at, _))| *at >= since);
        let mut by_node = BTreeMap::from_iter(recent.map(|(node, (_, what))| (node, what.as_str())));
        by_node.retain(|_, cause| !matches!(named, Some(Error::Busy { what }) if what == cause));

        if let Error::Deadline { waiting_for: text } | Error::Unknown { message: text } = &mut timeout {
            text.extend(by_node.into_values().take(NAMED_MAX).map(|cause| format!(" (earlier: {cause})")));
        }
        timeout
    }
}
