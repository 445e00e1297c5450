//! The values that the fields of events can have, so that a filter which matches nothing is refused. Pure.

use engine::event::Event;

use super::{Comparison, Condition, Test};
use crate::scenario::position::among;
use crate::scenario::target::Regions;

/// Each text field with fixed values: its event, its name and the values. Every run checks this table.
const WORDS: &[(&str, &str, &str)] = &[
    ("BufferFlush", "reason", "node region"),
    ("CutRetried", "reason", "moment progress position epoch backlog"),
    ("CutStep", "step", "pause hold drain verify release"),
    ("SplitStep", "step", "adopt copy seal inherit unseal shed open abort"),
    (
        "ProcedureStep",
        "kind",
        "create_table drop_table truncate_table alter_table create_index move_replica add_replica remove_replica \
         fill_view control_view fail_view drop_view replace_view split_table",
    ),
    (
        "ProcedureStep",
        "step",
        "prepared replicas_created groups_formed published undoing failed unpublished dropping truncating altering \
         making joining switching leaving retracting withdrawing beginning attaching filling readying controlling \
         detaching failing indexing done closing catching_up switched reopening reopened sealing committed",
    ),
    ("VersionSwapped", "why", "open flush compaction install alter truncate expiry"),
    ("WriteStalled", "scope", "node region"),
];

/// What a table must be, for its regions to appear in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::scenario) enum TableRole {
    Feeder,
    Indexed,
    View,
    Source,
    Sink,
}

impl TableRole {
    /// None: the field can have any region.
    pub(crate) fn of(event: &str, field: &str) -> Option<TableRole> {
        Some(match event {
            _ if field == "feeder" => TableRole::Feeder,
            _ if field == "destination" => TableRole::View,
            "RoundStarted" | "LegLive" | "LegFailed" | "FillResumed" | "FillPageRead" | "BatchSent"
            | "BatchAcknowledged" | "WritesSlowed" => TableRole::Feeder,
            "BatchAbsorbed" | "BatchRefused" | "BatchRepeated" | "BatchDeferred" | "BacklogSettled" | "CutRetried"
            | "ViewWritten" | "ViewReady" | "ViewFailed" | "ViewErrors" | "ViewGated" => TableRole::View,
            "IndexBackfilled" | "IndexComplete" | "IndexUsed" | "IndexDiffers" | "UniqueChecked" | "DuplicateFound"
            | "DuplicateRefused" => TableRole::Indexed,
            "SourceResumed" | "SourceRetried" | "SourceStopped" | "DeliveryStored" | "DeliveryRefused" => {
                TableRole::Source
            }
            "SinkResumed" | "SinkSending" | "SinkAcknowledged" | "SinkRetried" | "SinkStopped" | "SinkLossFound"
            | "SinkKeysExpired" => TableRole::Sink,
            _ => return None,
        })
    }

    pub(crate) fn noun(self) -> &'static str {
        match self {
            TableRole::Feeder => "a table or view that a fill reads",
            TableRole::Indexed => "a table with an index",
            TableRole::View => "a view",
            TableRole::Source => "a source",
            TableRole::Sink => "a sink",
        }
    }
}

/// Panics if the engine has a value that [`WORDS`] lacks. No scenario could name it.
pub(crate) fn assert_listed(event: &Event) {
    let name = event.name();
    for (_, field, words) in WORDS.iter().filter(|(kind, ..)| *kind == name) {
        let value = event.field(field).unwrap_or_default();
        assert!(words.split(' ').any(|word| word == value), "add {value:?} to the values of `{field}` of {name}");
    }
}

impl Condition {
    /// Checks that an event can pass all its tests, in a cluster with this many `nodes`.
    pub(in crate::scenario) fn check_values(&self, nodes: u32) -> Result<(), String> {
        for (field, test) in &self.fields {
            let fixed = WORDS.iter().find(|(event, name, _)| *event == self.event && name == field);
            if let (Test::Text(text), Some((event, _, words))) = (test, fixed) {
                among(&format!("a `{field}` of {event}"), text, &Vec::from_iter(words.split(' ')))?;
            }

            let possible = match field.as_str() {
                "node" | "peer" | "from" => (1, nodes.into()),
                "round" | "incarnation" => (1, u64::MAX.into()),
                _ => (0, u64::MAX.into()),
            };
            let tests = Vec::from_iter(self.fields.iter().filter(|(other, _)| other == field).map(|(_, test)| test));
            let (least, most) = tests.iter().fold(possible, |range, test| test.narrow(range));
            if least > most || tests.iter().any(|other| test.excludes(other)) {
                let tests = Vec::from_iter(tests.iter().map(|test| format!("{field} {test}"))).join(" and ");
                return Err(format!("this filter can match nothing: no {} has {tests}", self.event));
            }
        }
        Ok(())
    }
}

impl Test {
    /// Whether every number above zero passes.
    pub(crate) fn is_any_amount(&self) -> bool {
        let amounts = (1, u64::MAX.into());
        self.narrow(amounts) == amounts
    }

    /// The part of a closed range of numbers that passes.
    fn narrow(&self, (least, most): (i128, i128)) -> (i128, i128) {
        let Test::Number(comparison, value) = *self else { return (least, most) };
        let value = i128::from(value);
        match comparison {
            Comparison::Equal => (least.max(value), most.min(value)),
            Comparison::Less => (least, most.min(value - 1)),
            Comparison::AtMost => (least, most.min(value)),
            Comparison::More => (least.max(value + 1), most),
            Comparison::AtLeast => (least.max(value), most),
        }
    }

    /// Whether no text or region passes both tests.
    fn excludes(&self, other: &Test) -> bool {
        match (self, other) {
            (Test::Text(a), Test::Text(b)) => a != b,
            (Test::Region(Regions::All), _) | (_, Test::Region(Regions::All)) => false,
            (Test::Region(Regions::One(a)), Test::Region(Regions::One(b))) => a != b,
            (Test::Region(a), Test::Region(b)) => a.table_name() != b.table_name(),
            _ => false,
        }
    }
}
