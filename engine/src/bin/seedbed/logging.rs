//! The log of the process, on standard error.
#![allow(clippy::disallowed_types, reason = "the log belongs to the process, and no simulation runs this program")]

use std::io::IsTerminal;
use std::sync::OnceLock;

use engine::server::Node;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// The node that this process serves.
static NODE: OnceLock<Node> = OnceLock::new();

/// Drops openraft's errors while the node closes its store on request. openraft reports each interrupted apply or read
/// as a failure of the storage. The engine logs its own failures.
struct QuietStop;

impl<S: Subscriber> Layer<S> for QuietStop {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let is_of_raft = event.metadata().target().split("::").next() == Some("openraft");
        !(is_of_raft && *event.metadata().level() == Level::ERROR && NODE.get().is_some_and(Node::is_stopping))
    }
}

pub fn init() {
    // Nearly all of openraft's warnings are about elections and restarts, which are routine. `RUST_LOG` shows them.
    let filter = std::env::var_os("RUST_LOG").and_then(|text| EnvFilter::builder().parse(text.to_str()?).ok());
    let filter = filter.unwrap_or_else(|| "warn,openraft=error".into());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let log = if std::io::stderr().is_terminal() { log } else { log.with_ansi(false) };
    // A log that cannot be written must not stop the node that writes it.
    log.log_internal_errors(false).finish().with(QuietStop).init();
}

/// The process serves this node.
pub fn follow(node: &Node) {
    let _ = NODE.set(node.clone());
}
