//! Delivers the events of a node to its log, its metrics and a listener.

use std::fmt;
use std::panic::Location;
use std::sync::Arc;

use super::{Event, Fields, FillPage, Metadata};
use crate::types::{NodeId, RegionId};

/// The name under which events are logged and filtered.
const TARGET: &str = "engine::event";

/// Receives the events of nodes.
pub trait Listen: Send + Sync + 'static {
    /// Called at the event, synchronously. Must not block, await or call back into the engine.
    fn on_event(&self, node: NodeId, event: &Event);

    /// Called before each event and each page, with the line of the engine that reports it. The default does nothing.
    fn on_call_site(&self, _site: &'static Location<'static>) {}

    /// Called when a leader hands `command` to raft. It is encoded as in [`Event::Applied`]. The default does nothing.
    fn on_proposal(&self, _node: NodeId, _region: RegionId, _command: &[u8]) {}

    /// Called before each [`Event::Applied`], [`Event::ReplicaOpened`] and [`Event::SnapshotInstalled`] of a region
    /// that has an entry. Its state may be locked. The default does nothing.
    fn on_metadata(&self, _node: NodeId, _metadata: &Metadata<'_>) {}

    /// Called before each [`Event::FillPageRead`]. The default does nothing.
    fn on_fill_page(&self, _node: NodeId, _page: &FillPage<'_>) {}
}

/// Where a node's events go: to the log (level DEBUG) and to the listener.
#[derive(Clone)]
pub struct Events {
    node: NodeId,
    listener: Option<Arc<dyn Listen>>,
    /// The node's own listener, which keeps the metrics.
    counter: Option<Arc<dyn Listen>>,
}

impl Events {
    /// Events of `node`, to the log only.
    pub fn of(node: NodeId) -> Events {
        Events { node, listener: None, counter: None }
    }

    /// Events of `node`, to the log and to `listener`.
    pub fn heard_by(node: NodeId, listener: Arc<dyn Listen>) -> Events {
        Events { node, listener: Some(listener), counter: None }
    }

    /// The same events, counted by `counter`.
    pub fn counted_by(self, counter: Arc<dyn Listen>) -> Events {
        Events { counter: Some(counter), ..self }
    }

    /// The node that emits the events.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Emits an event. It is built only if a listener or the log takes it.
    #[track_caller]
    pub fn emit(&self, event: impl FnOnce() -> Event) {
        self.tell(self.counter.as_deref(), event);
    }

    /// Emits an event that the metrics do not count.
    #[track_caller]
    pub fn detail(&self, event: impl FnOnce() -> Event) {
        self.tell(None, event);
    }

    /// Reports and counts a damaged file that the node replaces from its memory.
    #[track_caller]
    pub(crate) fn file_rewritten(&self, file: &str) {
        self.emit(|| Event::FileRewritten { file: file.to_string() });
    }

    /// Shows a proposed command to the listener. It is too large for the log.
    pub(crate) fn show_proposal(&self, region: RegionId, command: &[u8]) {
        if let Some(listener) = &self.listener {
            listener.on_proposal(self.node, region, command);
        }
    }

    /// Shows a replica's metadata to the listener. It is too large for the log.
    pub(crate) fn show_metadata(&self, metadata: &Metadata<'_>) {
        if let Some(listener) = &self.listener {
            listener.on_metadata(self.node, metadata);
        }
    }

    /// Reports a page of a fill. Only the listener gets its keys.
    #[track_caller]
    pub(crate) fn fill_page_read(&self, page: FillPage<'_>) {
        if let Some(listener) = &self.listener {
            listener.on_call_site(Location::caller());
            listener.on_fill_page(self.node, &page);
        }
        self.detail(|| Event::FillPageRead { region: page.region, rows: page.rows });
    }

    #[track_caller]
    fn tell(&self, counter: Option<&dyn Listen>, event: impl FnOnce() -> Event) {
        let logged = tracing::enabled!(target: TARGET, tracing::Level::DEBUG);
        let listener = self.listener.as_deref();
        if listener.is_none() && counter.is_none() && !logged {
            return;
        }
        let event = event();
        if logged {
            let told = Fields { event: &event, regions: None };
            tracing::debug!(target: TARGET, node = self.node.0, "{} {told}", event.name());
        }
        if let Some(listener) = listener {
            listener.on_call_site(Location::caller());
        }
        for who in [counter, listener].into_iter().flatten() {
            who.on_event(self.node, &event);
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("node", &self.node).finish_non_exhaustive()
    }
}
