//! The `tracing` output of the engine and its libraries. Each line has its virtual time and its node.
//!
//! ```text
//!     3.104512 n2 DEBUG engine::event: event=FlushStarted { .. }
//! ```
//!
//! The node comes from madsim's span, so it is right for libraries too. Other lines belong to `harness` or `clients`.
//! Logging takes no virtual time, and does not change the run.

use std::fmt::{self, Write};
use std::io;

use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;

use super::hub::now;

/// Sends the lines that pass `filter`, such as `engine::raft=trace`, to standard error.
pub(crate) fn to_stderr(filter: &str) -> Result<(), String> {
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(parse(filter)?)
        .with_writer(io::stderr)
        .with_ansi(false)
        .event_format(Lines)
        .finish();
    tracing::subscriber::set_global_default(subscriber).map_err(|err| err.to_string())
}

/// Parses a filter. madsim's spans always pass it, because they name the nodes.
pub(crate) fn parse(text: &str) -> Result<EnvFilter, String> {
    EnvFilter::builder().parse(format!("madsim=error,{text}")).map_err(|err| format!("no filter: {text}: {err}"))
}

/// The node that logged `line`. None: it is not a log line.
pub(crate) fn node_of(line: &str) -> Option<&str> {
    let (time, rest) = line.trim_start().split_once(' ')?;
    let is_time = time.contains('.') && time.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let (node, _) = rest.split_once(' ')?;
    is_time.then_some(node)
}

struct Lines;

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut to: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let at = now();
        let mut node = String::from("harness");
        let mut spans = String::new();
        for span in context.event_scope().into_iter().flat_map(|scope| scope.from_root()) {
            let extensions = span.extensions();
            let fields = extensions.get::<FormattedFields<N>>().map_or("", |fields| fields.fields.as_str());
            match (span.name(), span.metadata().target().starts_with("madsim")) {
                ("node", true) => node = name(fields).unwrap_or(node),
                // Leave out the task's span.
                (_, true) => {}
                (name, false) if fields.is_empty() => write!(spans, " {name}")?,
                (name, false) => write!(spans, " {name}{{{fields}}}")?,
            }
        }
        let metadata = event.metadata();
        let (seconds, micros) = (at.as_secs(), at.subsec_micros());
        write!(to, "{seconds:5}.{micros:06} {node} {:5} {}{spans}: ", metadata.level(), metadata.target())?;
        context.field_format().format_fields(to.by_ref(), event)?;
        writeln!(to)
    }
}

/// The name among the fields of madsim's span of a node: `id=2 name="n2"`.
fn name(fields: &str) -> Option<String> {
    let (_, rest) = fields.split_once("name=")?;
    let name = rest.trim_start_matches("Some(").trim_start_matches('"');
    let name: String = name.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
    match name.as_str() {
        "" => None,
        "madsim-main" => Some("harness".to_string()),
        _ => Some(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_tells_whose_it_is() {
        assert_eq!(node_of("    3.104512 n2 DEBUG engine::event: event=.."), Some("n2"));
        assert_eq!(node_of("1203.104512 harness DEBUG x: y"), Some("harness"));
        for other in ["", "panic at 3.5 n2: x", "   0: std::backtrace", "3. x", "12 n2 y"] {
            assert!(node_of(other).is_none_or(|node| other.starts_with("3.") && node == "x"), "{other}");
        }
    }

    #[test]
    fn a_node_s_name_is_found_however_its_span_prints_it() {
        for fields in ["id=2 name=\"n2\"", "id=2 name=Some(\"n2\")", "id=2 name=n2"] {
            assert_eq!(name(fields).as_deref(), Some("n2"), "{fields}");
        }
        assert_eq!(name("id=0 name=\"madsim-main\"").as_deref(), Some("harness"));
        assert_eq!(name("id=0"), None);
    }
}
