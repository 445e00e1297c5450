//! Storms and rules. A fault that does nothing shows nothing; so
//!
//! * a rule waits for an event that comes for certain in this scenario;
//! * all that a storm has struck before the steps end, and each node has something to write, to sync, to read and to send afterwards
//!   ([`Faults::outlast`]): a fault that had met nothing until then meets that.

use std::path::Path;

use super::views::{Index, View};
use super::{Dice, sleep, sql};
use crate::scenario::fault::StormKind;
use crate::scenario::parse;

/// Storms that a seed has at most.
const STORMS: u64 = 2;

/// What waits for an event can do, at a node that is `it`; TIME is drawn: others take over meanwhile, or cannot.
const STRIKES: &[&str] = &[
    "power_loss = \"it\", restart_after = \"TIME\"",
    "crash = \"it\", restart_after = \"TIME\"",
    "power_loss = \"meta leader\", restart_after = \"TIME\"",
    "power_loss = \"every node\", restart_after = \"TIME\"",
    "pause = \"it\", for = \"TIME\"",
    "isolate = \"it\", for = \"TIME\"",
];

/// Those of them that can strike exactly at a moment.
const DEATHS: &[&str] = &[STRIKES[0], STRIKES[1]];

/// Moments on a disk and on the way to another node, with the number of times that each comes at least.
const MOMENTS: &[(&str, u64)] = &[
    ("durable = { file = \"log segment\", step = \"fsync\", when = \"WHEN\" }", 30),
    ("durable = { file = \"sst\", step = \"fsync\", when = \"WHEN\" }", 1),
    ("durable = { file = \"manifest delta\", step = \"rename\", when = \"WHEN\" }", 1),
    ("sending = { kind = \"append\", side = \"request\", when = \"WHEN\" }", 30),
    ("sending = { kind = \"append\", side = \"answer\", when = \"WHEN\" }", 30),
];

/// Events with the number of times that each comes at least: in every scenario, with a view, with an index.
const ALWAYS: &[(&str, u64)] = &[("ProcedureStep", 5), ("Applied", 20), ("Appended", 30), ("BecameLeader", 1)];
const WITH_VIEW: &[(&str, u64)] = &[("RoundStarted", 1), ("BatchSent", 1), ("LegLive", 1), ("ViewReady", 1)];
const WITH_INDEX: &[(&str, u64)] = &[("IndexComplete", 1)];

/// Places in a fill.
const PROGRESS: &[&str] =
    &["0%", "first batch", "25%", "50%", "90%", "100%", "end of round 1", "50% of round 2", "going live"];

/// The faults of a seed, as sections of the file.
#[derive(Debug)]
pub(super) struct Faults {
    sections: Vec<String>,
    /// When the last storm is over.
    until_ms: u64,
}

/// The storm that takes a node with its disk, if one does. One only: what a majority held would be gone.
pub(super) fn wiping(dice: &Dice, nodes: u64) -> Option<u64> {
    (1..=STORMS).find(|number| dice.has(&format!("storm {number}"), "wipe")).filter(|_| fits("\"wipe\"", nodes))
}

pub(super) fn draw(dice: &Dice, nodes: u64, views: &[View], indexes: &[Index]) -> Faults {
    let mut faults = Faults { sections: Vec::new(), until_ms: 0 };
    let mut events = ALWAYS.to_vec();
    events.extend(if !views.is_empty() { WITH_VIEW } else { &[] });
    events.extend(if !indexes.is_empty() { WITH_INDEX } else { &[] });
    let lasting = |strike: &str, name: &str| {
        strike.replace("TIME", &format!("{}ms", dice.spread(format_args!("{name}/time"), 100, 12_000)))
    };
    for (event, most) in events.into_iter().filter(|(event, _)| dice.has("rule", event)) {
        let strike = dice.pick(format_args!("rule/{event}/strike"), STRIKES);
        let nth = dice.range(format_args!("rule/{event}/nth"), 1, most);
        let at_once = DEATHS.contains(strike) && dice.has("at once", event);
        let at_once = if at_once { "at_once = true\n" } else { "" };
        let strike = lasting(strike, &format!("rule/{event}"));
        faults.sections.push(format!("[[on]]\nevent = \"{event}\"\nnth = {nth}\n{at_once}do = {{ {strike} }}\n"));
    }
    let fills = views.iter().map(|view| &view.name).chain(indexes.iter().map(|index| &index.name));
    for fill in fills.filter(|fill| dice.has("progress", fill)) {
        let name = format!("progress/{fill}");
        let progress = dice.pick(format_args!("{name}/place"), PROGRESS);
        let choices = [STRIKES, &["transfer_leader = \"it\""]].concat();
        let fault = dice.pick(format_args!("{name}/fault"), &choices);
        let fault = lasting(fault, &name);
        let each = if dice.has("progress of each region", fill) { "each = \"region\"\n" } else { "" };
        let rule = format!("[[on]]\nfill = \"{fill}\"\nprogress = \"{progress}\"\n{each}do = {{ {fault} }}\n");
        faults.sections.push(rule);
    }
    // One node sends nothing to another one.
    let moments = MOMENTS.iter().filter(|(moment, _)| nodes > 1 || !moment.starts_with("sending"));
    for (moment, most) in moments.filter(|(moment, _)| dice.has("moment", moment)) {
        let strike = dice.pick(format_args!("{moment}/strike"), DEATHS);
        let nth = dice.range(format_args!("{moment}/nth"), 1, *most);
        let when = dice.pick(format_args!("{moment}/when"), &["before", "after"]);
        let strike = lasting(strike, moment);
        let moment = moment.replace("WHEN", when);
        faults.sections.push(format!("[[on]]\n{moment}\nnth = {nth}\ndo = {{ {strike} }}\n"));
    }
    let wiping = wiping(dice, nodes);
    for number in 1..=STORMS {
        let name = format!("storm {number}");
        let range = |what: &str, least, most| dice.range(format_args!("{name}/{what}"), least, most);
        let kinds = StormKind::WORDS.iter().filter(|kind| dice.has(&name, kind));
        let kinds = kinds.filter(|kind| **kind != "wipe" || wiping == Some(number));
        let kinds: Vec<String> = kinds.map(|kind| format!("\"{kind}\"")).filter(|kind| fits(kind, nodes)).collect();
        if kinds.is_empty() {
            continue;
        }
        let (from, every) = (range("from", 100, 6_000), range("every", 1_500, 6_000));
        let until = from + every * range("strikes", 2, 4);
        let targets = dice.pick(format_args!("{name}/targets"), TARGETS);
        faults.sections.push(format!(
            "[[storm]]\nkinds = [{}]\nfrom = \"{from}ms\"\nuntil = \"{until}ms\"\nevery = \"{every}ms\"\n{targets}",
            kinds.join(", ")
        ));
        faults.until_ms = faults.until_ms.max(until);
    }
    faults
}

/// Whom a storm hits: as the language has it, or some.
const TARGETS: &[&str] =
    &["", "", "targets = [\"random node\", \"every node\"]\n", "targets = [\"leader of t1/0\", \"n1\"]\n"];

/// Whether a storm of so few nodes can have faults of this kind.
fn fits(kind: &str, nodes: u64) -> bool {
    let text = format!(
        "# .\ntitle = \".\"\n[cluster]\nnodes = {nodes}\n[[storm]]\nkinds = [{kind}]\nfrom = \"1s\"\nuntil = \"9s\"\n\
         [expect]\nholds = [\"SELECT 1\"]\n"
    );
    parse(&text, "", "", Path::new(".")).is_ok()
}

impl Faults {
    pub fn text(&self) -> String {
        self.sections.join("\n")
    }

    /// Steps that end after every storm.
    pub fn outlast(&self, nodes: u64) -> Vec<String> {
        if self.until_ms == 0 {
            return Vec::new();
        }
        let table = "afterwards (k BIGINT PRIMARY KEY)";
        let options =
            format!("replicas = {nodes}, memtable_rows = 1, flush_interval = '200ms', compaction_active_runs = 1");
        let mut steps = vec![sleep(self.until_ms), sql(&format!("CREATE TABLE {table} WITH ({options})"))];
        for k in 1..=4 {
            steps.extend([sql(&format!("INSERT INTO afterwards VALUES ({k})")), sleep(800)]);
        }
        steps
    }
}
