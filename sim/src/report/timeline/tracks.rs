//! Makes bars and marks of recorded events, each on its track.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use super::names::{Names, TO};
use super::recorded::{Census, Recorded, each};
use super::{Bar, Group, Kind, Mark, Origin, SLICES, Timeline, Tone, Track};
use crate::run::cluster::is_client;
use crate::run::hub::stalls::STALL;
use crate::text::counted;

/// So many events of a kind are shown one by one: the last ones, for a run ends where it fails.
const FEW: u64 = 1_000;

/// How the names of two events of the engine go together that are the beginning and the end of something.
const PAIRS: &[(&str, &[&str])] = &[
    ("Started", &["Finished", "Failed"]),
    ("Sent", &["Acknowledged"]),
    ("Sending", &["Acknowledged"]),
    ("Proposed", &["Answered"]),
    ("Stalled", &["Resumed", "Rejected"]),
    ("Dropping", &["Dropped"]),
];
/// The same of the harness.
const BEGINS: &str = ".begins";
const ENDS: &str = ".ends";

/// A fill begins to wait for a rule. That is no fault.
const BREAKPOINT: &str = "breakpoint.begins";

/// A fault is placed on one link. Its text begins with the fault's number and the link's target: `7>n2`.
const OBSTACLE: &str = "network.begins";

/// A disk's fault is armed. Its text has the operations, and then the effect.
const DISK_FAULT: &str = "disk_fault.begins";

/// A node has won one.
const ELECTION: &str = "BecameLeader";

/// A batch of a fill begins.
const BATCH: &str = "BatchSent";

/// A sink begins to send a page of messages. The names of all its events have the same first word.
const PAGE: &str = "SinkSending";
const SINK: &str = "Sink";

/// Fields that tell whether a beginning and an end are of the same thing.
const IDS: &[&str] = &["region", "replica", "view", "leg", "destination", "index"];

/// Whose tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Run,
    Clients,
    Regions,
    Views,
    Sinks,
    Node(u64),
}

/// A track while it is drawn: whose, and what it is about, as events say it.
type Place = (Owner, String);

/// What goes on.
struct Open {
    place: Place,
    bar: Bar,
}

/// Whoever leads a region.
struct Leader {
    node: u64,
    term: u64,
    from: u64,
    origin: Origin,
}

struct Drawing<'a> {
    census: &'a Census,
    names: Names,
    kinds: Vec<Kind>,
    /// The event that is being drawn.
    origin: Origin,
    /// Of each kind: how many were heard.
    heard: Vec<u64>,
    tracks: BTreeMap<Place, Track>,
    /// By node and what tells it from others: one that began earlier ends earlier, if nothing else tells them apart.
    open: BTreeMap<(u64, String), VecDeque<Open>>,
    leaders: BTreeMap<String, Leader>,
    /// By track of a view: the bar of the round that it is in.
    rounds: BTreeMap<String, Bar>,
    /// Rounds that were begun, by track: every replica tells of them, and again when it replays its log.
    begun: BTreeSet<(String, String)>,
}

/// Draws the events in the file. `tables` has the names of tables by their ids. The run has lasted at least until `end`.
pub(crate) fn read(events: &Path, tables: &BTreeMap<u32, String>, end: u64) -> Result<Timeline, String> {
    let mut census = Census { end, ..Census::default() };
    each(events, |event| census.add(event))?;
    let mut drawing = Drawing::new(&census, tables);
    each(events, |event| drawing.hear(event))?;
    Ok(drawing.finish())
}

impl<'a> Drawing<'a> {
    fn new(census: &'a Census, tables: &BTreeMap<u32, String>) -> Drawing<'a> {
        let kind = |(name, count): (&String, &u64)| Kind { name: name.clone(), count: *count, shown: 0 };
        let kinds: Vec<Kind> = census.kinds.iter().map(kind).collect();
        Drawing {
            census,
            names: Names::new(tables),
            origin: Origin::default(),
            heard: vec![0; kinds.len()],
            kinds,
            tracks: BTreeMap::new(),
            open: BTreeMap::new(),
            leaders: BTreeMap::new(),
            rounds: BTreeMap::new(),
            begun: BTreeSet::new(),
        }
    }

    fn hear(&mut self, event: &Recorded<'_>) {
        self.origin = Origin { event: self.origin.event + 1, node: event.node };
        let kind = self.kind(event.kind);
        match event.kind {
            ELECTION => self.leads(event),
            "RoundStarted" | "LegLive" | "LegFailed" => self.fills(event, kind),
            "FillResumed" => self.resumes(event),
            STALL => return self.stalls(event, kind),
            // A sink has one page in flight, and a new epoch fences the pages of earlier ones.
            PAGE | "SinkResumed" | "SinkStopped" => {
                let place = self.place(event);
                self.close(event.at, |one| one.place == place);
            }
            _ => {}
        }
        let place = self.place(event);
        self.heard[kind] += 1;
        if self.heard[kind] + FEW <= self.kinds[kind].count {
            return self.count(place, event.at);
        }
        self.kinds[kind].shown += 1;
        if let Some(stem) = begins(event.kind) {
            self.begin(event, kind, stem, place);
        } else if let Some(stem) = ends(event.kind) {
            self.end(event, kind, stem, place);
        } else {
            let text = self.names.readable(event.text.strip_prefix("fault ").unwrap_or(event.text));
            self.mark(place, event.at, kind, text);
        }
        match event.kind {
            "down.begins" => self.dies(event),
            // What no event ends is over now. A node that lost its disk stays down.
            "calm" => {
                let down = self.kinds.iter().position(|kind| kind.name == "down.begins");
                self.close(event.at, |one| one.place.0 == Owner::Run && Some(one.bar.kind) != down);
            }
            _ => {}
        }
    }

    /// On which track an event belongs, by what it says of itself.
    fn place(&self, event: &Recorded<'_>) -> Place {
        let region = || {
            let replica = || self.census.regions.get(event.field("replica")?).map(String::as_str);
            event.field("region").or_else(replica)
        };
        let (family, rest) = event.kind.split_once('.').unwrap_or(("", event.kind));
        // `net.sent`, `disk.stall.begins`, but not `pause.begins`.
        let family =
            Some(family).filter(|family| !family.is_empty() && !ENDS.ends_with(rest) && !BEGINS.ends_with(rest));
        if event.node == 0 {
            return (Owner::Run, if event.kind == "fault" { "faults" } else { "scenario" }.to_string());
        }
        if is_client(engine::types::NodeId(event.node)) {
            if event.kind.starts_with("network.") {
                return (Owner::Run, "clients".to_string());
            }
            return (Owner::Clients, event.field("client").or(family).unwrap_or("frontend").to_string());
        }
        if let Some(region) = region()
            && event.kind.starts_with(SINK)
        {
            return (Owner::Sinks, region.to_string());
        }
        // What a machine is in, down or cut off, stands beside the faults that do it.
        match region().or(family) {
            None if event.kind.ends_with(BEGINS) || event.kind.ends_with(ENDS) => {
                (Owner::Run, format!("n{}", event.node))
            }
            what => (Owner::Node(event.node), what.unwrap_or("node").to_string()),
        }
    }

    fn begin(&mut self, event: &Recorded<'_>, kind: usize, stem: &str, place: Place) {
        // The batches of a fill stand below its rounds, in a lane for each region of the view.
        let place = match (view_track(event), event.field("destination")) {
            (Some(track), Some(destination)) => (Owner::Views, format!("{track}{TO}{destination}")),
            (Some(track), None) => (Owner::Views, track),
            (None, _) => place,
        };
        let text = self.names.readable(event.text);
        let (label, tone) = match event.kind.ends_with(BEGINS) {
            // Behind the word that tells it from others, and the client.
            true => {
                let told = text.split(' ').skip(1).filter(|word| !word.starts_with("client="));
                let mut told = told.collect::<Vec<_>>().join(" ");
                // A short bar has room for the effect, but not for the list of operations.
                if event.kind == DISK_FAULT
                    && let Some((operations, effect)) = told.rsplit_once(": ")
                {
                    told = format!("{effect}, in {operations}");
                }
                match event.field("client") {
                    Some(_) => (told, Tone::Plain),
                    None => {
                        let what = stem.replace(['_', '.'], " ");
                        let tone = if event.kind == BREAKPOINT { Tone::Plain } else { Tone::Bad };
                        (if told.is_empty() { what } else { format!("{what}: {told}") }, tone)
                    }
                }
            }
            // It is bad until it is acknowledged.
            false if event.kind == PAGE => {
                let keys = event.field("keys").and_then(|keys| keys.parse().ok());
                (counted(keys.unwrap_or_default(), "message"), Tone::Bad)
            }
            false => (stem.to_lowercase(), Tone::Plain),
        };
        let bar = self.bar(event.at, kind, tone, label, text);
        self.open.entry((event.node, identity(event, stem))).or_default().push_back(Open { place, bar });
        // A leader that is cut off does not know that it has been replaced.
        let leader = event.field("region").and_then(|region| self.leaders.get(region));
        if event.kind == BATCH && leader.is_some_and(|leader| leader.node != event.node) {
            let track = view_track(event).unwrap_or_default();
            self.abandon(event.at, "it was sent by a former leader", |node, of| node == event.node && of == track);
        }
    }

    fn end(&mut self, event: &Recorded<'_>, kind: usize, stem: &str, place: Place) {
        let text = self.names.readable(event.text);
        let open = self.open.get_mut(&(event.node, identity(event, stem)));
        let ended = open.and_then(|open| {
            let same = open.iter().position(|one| one.bar.text == text).unwrap_or(0);
            open.remove(same)
        });
        match ended {
            Some(Open { place, mut bar }) => {
                (bar.to, bar.end_event) = (event.at, Some(self.origin.event));
                let is_bad =
                    ["Failed", "Rejected"].iter().any(|end| event.kind.ends_with(end)) || text.contains(" error ");
                if is_bad {
                    bar.tone = Tone::Bad;
                } else if place.0 == Owner::Sinks {
                    bar.tone = Tone::Plain;
                }
                // What was said already is not said again.
                let news = text.split(' ').filter(|word| !bar.text.split(' ').any(|known| known == *word));
                let news = news.collect::<Vec<_>>().join(" ");
                let ended = event.kind.trim_end_matches(ENDS);
                bar.text = format!("{}\n{ended} {news}", bar.text).trim_end().to_string();
                self.track(place).bars.push(bar);
            }
            // It began when events of its kind were still too many.
            None if self.heard[kind] < self.kinds[kind].count && self.kinds[kind].count > FEW => {
                self.count(place, event.at)
            }
            // It was closed before.
            None if event.kind.ends_with(ENDS) => {}
            None => self.mark(place, event.at, kind, text),
        }
    }

    /// Work has stood still until this event.
    fn stalls(&mut self, event: &Recorded<'_>, kind: usize) {
        let from = event.field("since_us").and_then(|since| since.parse().ok()).unwrap_or(event.at);
        let work = event.text.split_once(' ').map_or("", |(_, work)| work);
        let (label, text) = (format!("stall: {work}"), format!("no progress: {work}"));
        let bar = Bar { from, ..self.bar(event.at, kind, Tone::Bad, label, text) };
        self.kinds[kind].shown += 1;
        self.track((Owner::Run, "stalls".to_string())).bars.push(bar);
    }

    /// A node has won an election. Whoever led before does not any more, whether it knows that or not.
    fn leads(&mut self, event: &Recorded<'_>) {
        let (Some(region), Some(Ok(term))) = (event.field("region"), event.field("term").map(str::parse)) else {
            return;
        };
        if self.leaders.get(region).is_some_and(|leader| leader.term >= term) {
            return;
        }
        self.deposed(region, event.at, &format!("until n{} won term {term}", event.node));
        self.leaders.insert(region.to_string(), Leader { node: event.node, term, from: event.at, origin: self.origin });
    }

    /// The leader of `region`, if it has one, has led until now.
    fn deposed(&mut self, region: &str, at: u64, why: &str) {
        let Some(Leader { node, term, from, origin }) = self.leaders.remove(region) else { return };
        let source = format!("{region} > ");
        self.abandon(at, &format!("n{node} led {why}"), |sender, track| sender == node && track.starts_with(&source));
        let kind = self.kind(ELECTION);
        let text = format!("n{node} leads {} in term {term}, {why}", self.names.readable(region));
        let bar = |label| Bar { from, origin, ..self.bar(at, kind, Tone::Leader(node), label, text.clone()) };
        let (of_region, of_node) = (bar(format!("n{node} term {term}")), bar(format!("leads, term {term}")));
        self.track((Owner::Regions, region.to_string())).bars.push(of_region);
        self.track((Owner::Node(node), region.to_string())).bars.push(of_node);
    }

    /// A leader restarts a fill: it no longer waits for the batches of its earlier attempt.
    fn resumes(&mut self, event: &Recorded<'_>) {
        let track = view_track(event).unwrap_or_default();
        self.abandon(event.at, "the leader restarted the fill", |node, of| node == event.node && of == track);
    }

    /// Ends the open batches for whose sender and fill `is_lost` holds. They will never be acknowledged.
    fn abandon(&mut self, at: u64, why: &str, is_lost: impl Fn(u64, &str) -> bool) {
        let mut lost = Vec::new();
        for ((node, _), open) in &mut self.open {
            if open.front().is_some_and(|one| one.place.0 == Owner::Views && is_lost(*node, split_lane(&one.place.1).0))
            {
                lost.extend(open.drain(..));
            }
        }
        for Open { place, bar } in lost {
            let (label, text) = ("lost batch".to_string(), format!("{}\nnot acknowledged: {why}", bar.text));
            self.track(place).bars.push(Bar { to: at, tone: Tone::Bad, label, text, ..bar });
        }
    }

    /// A leg of a view is in another round, or through with them.
    fn fills(&mut self, event: &Recorded<'_>, kind: usize) {
        let Some(track) = view_track(event) else { return };
        let round = event.field("round").and_then(|round| round.parse().ok());
        let is_news = match event.field("upto") {
            Some(upto) => self.begun.insert((track.clone(), format!("{round:?} {upto}"))),
            None => self.rounds.get(&track).is_some_and(|bar| matches!(bar.tone, Tone::Round(_))),
        };
        if !is_news {
            return;
        }
        self.round_ends(&track, event.at);
        let (tone, label) = match round {
            Some(round) => (Tone::Round(round), format!("round {round}")),
            None if event.kind == "LegLive" => (Tone::Live, "live".to_string()),
            None => (Tone::Bad, "failed".to_string()),
        };
        let text = self.names.readable(event.text);
        let bar = self.bar(event.at, kind, tone, label, text);
        self.rounds.insert(track, bar);
    }

    fn round_ends(&mut self, track: &str, at: u64) {
        if let Some(mut bar) = self.rounds.remove(track) {
            bar.to = at;
            self.track((Owner::Views, track.to_string())).bars.push(bar);
        }
    }

    /// All that the node was at is over.
    fn dies(&mut self, event: &Recorded<'_>) {
        let led = self.leaders.iter().filter(|(_, leader)| leader.node == event.node);
        for region in led.map(|(region, _)| region.clone()).collect::<Vec<_>>() {
            self.deposed(&region, event.at, "until it went down");
        }
        let node = event.node;
        let of_node = self.open.iter_mut().filter(|((owner, _), _)| *owner == node).flat_map(|(_, open)| {
            let (stays, over) = std::mem::take(open).into_iter().partition(|one| one.place.0 == Owner::Run);
            *open = stays;
            over
        });
        for Open { place, mut bar } in of_node.collect::<Vec<_>>() {
            bar.to = event.at;
            bar.text += "\ninterrupted: the node went down";
            self.track(place).bars.push(bar);
        }
    }

    /// Ends what is open and over.
    fn close(&mut self, at: u64, is_over: impl Fn(&Open) -> bool) {
        let all = std::mem::take(&mut self.open);
        for (key, open) in all {
            for mut one in open {
                if is_over(&one) {
                    one.bar.to = at;
                    self.track(one.place).bars.push(one.bar);
                } else {
                    self.open.entry(key.clone()).or_default().push_back(one);
                }
            }
        }
    }

    /// The index of a kind that there is.
    fn kind(&self, name: &str) -> usize {
        self.kinds.binary_search_by(|kind| kind.name.as_str().cmp(name)).unwrap_or_default()
    }

    /// A bar that begins with the present event, and has no length yet.
    fn bar(&self, at: u64, kind: usize, tone: Tone, label: String, text: String) -> Bar {
        Bar { from: at, to: at, origin: self.origin, end_event: None, layer: 0, kind, tone, label, text }
    }

    fn mark(&mut self, place: Place, at: u64, kind: usize, text: String) {
        let origin = self.origin;
        self.track(place).marks.push(Mark { at, origin, kind, text });
    }

    fn count(&mut self, place: Place, at: u64) {
        let slice = at * SLICES / (self.census.end + 1);
        let busy = &mut self.track(place).busy;
        match busy.last_mut() {
            Some((last, count)) if *last == slice => *count += 1,
            _ => busy.push((slice, 1)),
        }
    }

    fn track(&mut self, place: Place) -> &mut Track {
        self.tracks.entry(place).or_default()
    }

    fn finish(mut self) -> Timeline {
        let end = self.census.end;
        for one in self.open.values_mut().flatten() {
            one.bar.text += "\nstill open at the end of the run";
        }
        self.close(end, |_| true);
        for region in self.leaders.keys().cloned().collect::<Vec<_>>() {
            self.deposed(&region, end, "until the end");
        }
        for track in self.rounds.keys().cloned().collect::<Vec<_>>() {
            self.round_ends(&track, end);
        }
        let mut tracks: Vec<(Place, Track)> = self.tracks.into_iter().collect();
        tracks.sort_by_cached_key(|((owner, what), _)| (*owner, order(what)));
        let mut groups: Vec<Group> = Vec::new();
        for ((owner, what), mut track) in tracks {
            let group = match owner {
                Owner::Run => "run".to_string(),
                Owner::Clients => "clients".to_string(),
                Owner::Regions => "regions".to_string(),
                Owner::Views => "views".to_string(),
                Owner::Sinks => "sinks".to_string(),
                Owner::Node(node) => format!("n{node}"),
            };
            if groups.last().is_none_or(|last| last.name != group) {
                groups.push(Group { name: group, tracks: Vec::new() });
            }
            track.name = self.names.readable(&what);
            if owner == Owner::Run {
                track.bars = united(track.bars, &self.kinds);
            }
            lay(&mut track.bars);
            if let Some(group) = groups.last_mut() {
                group.tracks.push(track);
            }
        }
        let events = self.census.kinds.values().sum();
        Timeline { events, end, kinds: self.kinds, groups }
    }
}

/// What begins with an event of that name; none if nothing does.
fn begins(kind: &str) -> Option<&str> {
    let stem = |(begin, ends): &(&str, &[&str])| {
        let stem = kind.strip_suffix(begin)?;
        ends.iter().any(|end| is_an_event(stem, end)).then_some(stem)
    };
    kind.strip_suffix(BEGINS).or_else(|| PAIRS.iter().find_map(stem))
}

/// What ends with an event of that name.
fn ends(kind: &str) -> Option<&str> {
    let stem = |(begin, ends): &(&str, &[&str])| {
        let stem = ends.iter().find_map(|end| kind.strip_suffix(end))?;
        is_an_event(stem, begin).then_some(stem)
    };
    kind.strip_suffix(ENDS).or_else(|| PAIRS.iter().find_map(stem))
}

fn is_an_event(stem: &str, rest: &str) -> bool {
    engine::event::SCHEMA.iter().any(|(name, _)| name.strip_prefix(stem) == Some(rest))
}

/// What a beginning and its end have in common.
fn identity(event: &Recorded<'_>, stem: &str) -> String {
    if event.kind.ends_with(BEGINS) || event.kind.ends_with(ENDS) {
        return format!("{stem} {}", event.text.split(' ').next().unwrap_or_default());
    }
    IDS.iter().filter_map(|id| event.field(id)).fold(stem.to_string(), |all, id| all + " " + id)
}

/// The track of what a view gets from a region.
fn view_track(event: &Recorded<'_>) -> Option<String> {
    let leg = event.field("leg").filter(|leg| *leg != "0").map_or(String::new(), |leg| format!(" #{leg}"));
    let version = event.field("version").map_or(String::new(), |version| format!(" ({version})"));
    Some(format!("{} > {}{version}{leg}", event.field("region")?, event.view()?))
}

/// The track of a fill, and the destination if the lane is that of its batches.
fn split_lane(what: &str) -> (&str, Option<(u32, u32)>) {
    let split = what.rsplit_once(TO).and_then(|(fill, destination)| Some((fill, Some(region_of(destination)?))));
    split.unwrap_or((what, None))
}

/// Tracks in the order in which people look for them: regions by number, then the rest.
fn order(what: &str) -> impl Ord + use<> {
    let (what, destination) = split_lane(what);
    let (region, view) = what.split_once(" > ").unwrap_or((what, ""));
    let (table, number) = region_of(region).unwrap_or_default();
    let class = match what {
        "node" | "faults" => 1,
        "meta" => 2,
        _ if table > 0 => 3,
        _ => 4,
    };
    (class, view.to_string(), table, number, what.to_string(), destination)
}

/// `t5/0`
fn region_of(text: &str) -> Option<(u32, u32)> {
    let (table, number) = text.strip_prefix('t')?.split_once('/')?;
    Some((table.parse().ok()?, number.parse().ok()?))
}

/// Makes one of the bars that one fault made: cut off from n1, cut off from n2.
fn united(bars: Vec<Bar>, kinds: &[Kind]) -> Vec<Bar> {
    let fault = |bar: &Bar| {
        let (number, _) = bar.text.split_once('>')?;
        (kinds[bar.kind].name == OBSTACLE).then(|| (number.to_string(), bar.from, bar.to))
    };
    let mut all: Vec<Bar> = Vec::new();
    for bar in bars {
        match fault(&bar).and_then(|own| all.iter_mut().find(|one| fault(one).as_ref() == Some(&own))) {
            Some(one) => {
                let words = one.label.split(' ').zip(bar.label.split(' '));
                let same = words.take_while(|(one, other)| one == other).map(|(word, _)| word.len() + 1).sum::<usize>();
                one.label = format!("{}, {}", one.label, bar.label.get(same..).unwrap_or_default());
                one.text = format!("{}\n{}", one.text, bar.text);
            }
            None => all.push(bar),
        }
    }
    all
}

/// Sorts the bars, and gives each the first layer that is free when it begins. Who leads comes last: it is the ground that
/// the others stand on.
fn lay(bars: &mut [Bar]) {
    let leads = |bar: &Bar| matches!(bar.tone, Tone::Leader(_));
    bars.sort_by_key(|bar| (leads(bar), bar.from, std::cmp::Reverse(bar.to)));
    let mut free: Vec<u64> = Vec::new();
    let mut ground = None;
    for bar in bars.iter_mut() {
        let first = if leads(bar) { *ground.get_or_insert(free.len()) } else { 0 };
        let layer = (first..free.len()).find(|layer| free[*layer] <= bar.from).unwrap_or(free.len());
        if layer == free.len() {
            free.push(0);
        }
        // One without length takes its moment.
        free[layer] = bar.to.max(bar.from + 1);
        bar.layer = layer as u64;
    }
    bars.sort_by_key(|bar| (bar.from, bar.layer));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Draws the events `time node kind text`, time in milliseconds.
    fn drawn(events: &[(u64, u64, &str, &str)]) -> Timeline {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("events");
        let line = |(ms, node, kind, text): &(u64, u64, &str, &str)| {
            format!("{}.{:03}000000 n{node} {kind} 00 {text}\n", ms / 1000, ms % 1000)
        };
        std::fs::write(&path, events.iter().map(line).collect::<String>()).unwrap();
        read(&path, &BTreeMap::from([(5, "flights".to_string()), (7, "delays".to_string())]), 0).unwrap()
    }

    /// What stands on a track: `from-to label` of its bars, then `at kind` of its marks, in milliseconds.
    fn track(timeline: &Timeline, group: &str, track: &str) -> Vec<String> {
        let group = timeline.groups.iter().find(|one| one.name == group).unwrap_or_else(|| panic!("no group {group}"));
        let track =
            group.tracks.iter().find(|one| one.name == track).unwrap_or_else(|| panic!("no track {track}: {group:?}"));
        let bars = track.bars.iter().map(|bar| format!("{}-{} {}", bar.from / 1000, bar.to / 1000, bar.label));
        let marks = track.marks.iter().map(|mark| format!("{} {}", mark.at / 1000, timeline.kinds[mark.kind].name));
        bars.chain(marks).collect()
    }

    #[test]
    fn a_sink_has_a_lane_in_which_a_page_without_an_answer_is_bad() {
        let timeline = drawn(&[
            (10, 1, "SinkSending", "region=t7/0 keys=16"),
            (20, 1, "SinkAcknowledged", "region=t7/0 keys=16"),
            (30, 1, "SinkSending", "region=t7/0 keys=1"),
            (50, 2, "SinkResumed", "region=t7/0 producer=1 epoch=2 sequence=9"),
            (90, 0, "step", ""),
        ]);
        assert_eq!(track(&timeline, "sinks", "delays/0"), ["10-20 16 messages", "30-50 1 message", "50 SinkResumed"]);
        let bars = &timeline.groups[1].tracks[0].bars;
        assert_eq!((bars[0].tone, bars[1].tone), (Tone::Plain, Tone::Bad));
    }

    #[test]
    fn a_stall_is_marked_from_its_last_step() {
        let timeline = drawn(&[(10, 0, "step", ""), (90, 0, STALL, "since_us=20000 sink feed")]);
        assert_eq!(track(&timeline, "run", "stalls"), ["20-90 stall: sink feed"]);
    }

    #[test]
    fn a_region_is_led_until_its_leader_dies_or_another_one_wins() {
        let timeline = drawn(&[
            (10, 1, "BecameLeader", "region=t5/0 replica=r1 term=1"),
            (20, 2, "BecameLeader", "region=t5/0 replica=r2 term=2"),
            (25, 1, "BecameLeader", "region=t5/0 replica=r1 term=1"),
            (30, 2, "FlushStarted", "region=t5/0 replica=r2 rows=9"),
            (40, 2, "down.begins", " power loss"),
            (60, 3, "BecameLeader", "region=t5/0 replica=r3 term=3"),
            (70, 2, "down.ends", ""),
            (75, 2, "disk_fault.begins", "1 fsync of log: stall"),
            (80, 1, "down.begins", " crash"),
            (90, 0, "calm", "all faults are lifted"),
            (91, 2, "disk_fault.ends", "1"),
            (95, 0, "step", ""),
        ]);
        assert_eq!(track(&timeline, "regions", "flights/0"), ["10-20 n1 term 1", "20-40 n2 term 2", "60-95 n3 term 3"]);
        assert_eq!(track(&timeline, "run", "n1"), ["80-95 down: crash"]);
        assert_eq!(
            track(&timeline, "run", "n2"),
            ["40-70 down: power loss", "75-90 disk fault: stall, in fsync of log"]
        );
        // What it was at went with it.
        assert_eq!(track(&timeline, "n2", "flights/0"), ["20-40 leads, term 2", "30-40 flush", "20 BecameLeader"]);
        assert_eq!(
            timeline.groups.iter().map(|group| group.name.as_str()).collect::<Vec<_>>(),
            ["run", "regions", "n1", "n2", "n3"]
        );
    }

    #[test]
    fn a_round_of_a_fill_is_one_bar_however_many_replicas_tell_of_it() {
        let round = |replica: &str, round: u64, upto: u64| {
            format!("region=t5/0 replica={replica} view=delays leg=0 round={round} upto=s{upto}")
        };
        let batch = "region=t5/0 replica=r1 view=delays destination=t7/1 rows=64";
        let timeline = drawn(&[
            (10, 1, "RoundStarted", &round("r1", 1, 100)),
            (11, 2, "RoundStarted", &round("r2", 1, 100)),
            (12, 1, "BatchSent", batch),
            (14, 1, "BatchAcknowledged", batch),
            (20, 1, "RoundStarted", &round("r1", 2, 150)),
            (25, 3, "RoundStarted", &round("r3", 1, 100)),
            (30, 1, "LegLive", "region=t5/0 replica=r1 view=delays leg=0 rounds=2"),
            (40, 0, "calm", ""),
            // Filled anew.
            (50, 1, "RoundStarted", &round("r1", 1, 180)),
            (60, 0, "step", ""),
        ]);
        let wanted = ["10-20 round 1", "20-30 round 2", "30-50 live", "50-60 round 1"];
        assert_eq!(track(&timeline, "views", "flights/0 > delays"), wanted);
    }

    #[test]
    fn each_region_of_a_view_has_a_lane_of_batches_below_the_fill() {
        let batch = |from: u64, to: u64| format!("region=t5/{from} replica=r1 view=delays destination=t7/{to} rows=64");
        let round = |from: u64| format!("region=t5/{from} replica=r1 view=delays leg=0 round=1 upto=s9");
        let timeline = drawn(&[
            (10, 1, "RoundStarted", &round(0)),
            (11, 1, "RoundStarted", &round(1)),
            (12, 1, "BatchSent", &batch(0, 10)),
            (13, 1, "BatchSent", &batch(0, 2)),
            (14, 1, "BatchAcknowledged", &batch(0, 2)),
            (20, 0, "step", ""),
        ]);
        let lanes = &timeline.groups[1].tracks;
        let wanted = [
            "flights/0 > delays",
            "flights/0 > delays → delays/2",
            "flights/0 > delays → delays/10",
            "flights/1 > delays",
        ];
        assert_eq!(Vec::from_iter(lanes.iter().map(|lane| lane.name.as_str())), wanted);
        let bar = &lanes[1].bars[0];
        assert_eq!((bar.origin, bar.end_event), (Origin { event: 4, node: 1 }, Some(5)));
    }

    #[test]
    fn a_batch_ends_with_the_lead_of_its_sender() {
        let batch = |replica: &str| format!("region=t5/0 replica={replica} view=my view destination=t7/1 rows=64");
        let timeline = drawn(&[
            (10, 1, "BecameLeader", "region=t5/0 replica=r1 term=1"),
            (12, 1, "BatchSent", &batch("r1")),
            (20, 2, "BecameLeader", "region=t5/0 replica=r2 term=2"),
            (22, 1, "BatchSent", &batch("r1")),
            (24, 2, "BatchSent", &batch("r2")),
            (30, 2, "FillResumed", "region=t5/0 replica=r2 view=my view leg=0 round=1 is_live=false"),
            (32, 2, "BatchSent", &batch("r2")),
            (34, 2, "BatchAcknowledged", &batch("r2")),
            (36, 2, "BatchSent", &batch("r2")),
            (40, 2, "down.begins", " crash"),
            (90, 0, "step", ""),
        ]);
        let wanted = ["12-20 lost batch", "22-22 lost batch", "24-30 lost batch", "32-34 batch", "36-40 lost batch"];
        assert_eq!(track(&timeline, "views", "flights/0 > my view → delays/1"), wanted);
    }

    #[test]
    fn what_nobody_here_has_heard_of_is_there_too() {
        let timeline = drawn(&[
            (5, 3, "Opened", "region=t5/2 replica=r9"),
            (10, 3, "quake.begins", "1 of the ground"),
            (11, 3, "quake.begins", "2 of the air"),
            (12, 3, "Shaken", "replica=r9 by=2"),
            (13, 0, "fault", "fault storm/1: a quake"),
            (20, 3, "quake.ends", "1"),
            (24, 1_000, "statement.begins", "4 client=w1 SELECT 1"),
            (25, 3, "disk.defrag", "log/1"),
            (26, 1_000, "statement.ends", "4 client=w1 error busy: later"),
            (30, 0, "calm", ""),
        ]);
        assert_eq!(track(&timeline, "run", "n3"), ["10-20 quake: of the ground", "11-30 quake: of the air"]);
        assert_eq!(track(&timeline, "n3", "flights/2"), ["5 Opened", "12 Shaken"]);
        assert_eq!(track(&timeline, "n3", "disk"), ["25 disk.defrag"]);
        assert_eq!(track(&timeline, "run", "faults"), ["13 fault"]);
        assert_eq!(track(&timeline, "clients", "w1"), ["24-26 SELECT 1"]);
        let statement = &timeline.groups.iter().find(|group| group.name == "clients").unwrap().tracks[0].bars[0];
        assert_eq!(statement.tone, Tone::Bad);
        assert!(statement.text.ends_with("error busy: later"), "{}", statement.text);
    }

    #[test]
    fn of_a_frequent_kind_the_last_ones_are_shown_and_the_others_counted() {
        let events: Vec<_> = (0..2_500).map(|ms| (ms, 1, "net.sent", "x")).collect();
        let timeline = drawn(&events);
        assert_eq!(timeline.kinds, [Kind { name: "net.sent".into(), count: 2_500, shown: FEW }]);
        let net = &timeline.groups[0].tracks[0];
        assert_eq!((net.marks.len(), net.marks[0].at), (1_000, 1_500_000));
        assert_eq!(net.busy.iter().map(|(_, count)| count).sum::<u64>(), 1_500);
        assert!(net.busy.iter().all(|(slice, _)| *slice < SLICES));
    }

    #[test]
    fn bars_of_one_layer_do_not_overlap_and_one_fault_is_one_bar() {
        let ways = [(1, "7>n2 partition to n2"), (1, "7>n3 partition to n3"), (2, "7>n1 partition to n1")];
        let begun = ways.iter().map(|(node, text)| (10, *node, "network.begins", *text));
        let ended = ways.iter().map(|(node, text)| (20, *node, "network.ends", *text));
        let longer = [(12, 1, "pause.begins", ""), (22, 1, "pause.ends", ""), (22, 1, "down.begins", " crash")];
        let mut events: Vec<_> = begun.chain(ended).chain(longer).collect();
        events.sort_by_key(|(at, ..)| *at);
        let timeline = drawn(&events);
        assert_eq!(
            track(&timeline, "run", "n1"),
            ["10-20 network: partition to n2, n3", "12-22 pause", "22-22 down: crash"]
        );
        let layers: Vec<u64> = timeline.groups[0].tracks[0].bars.iter().map(|bar| bar.layer).collect();
        assert_eq!(layers, [0, 1, 0]);
    }

    #[test]
    fn faults_that_begin_and_end_together_keep_their_own_bars() {
        let timeline = drawn(&[
            (10, 1, "network.begins", "7>n2 partition to n2"),
            (10, 1, "network.begins", "8>n3 loss to n3"),
            (10, 1, "disk_fault.begins", "1 read of sst: slow"),
            (10, 1, "disk_fault.begins", "2 fsync of log: slow"),
            (20, 0, "calm", ""),
        ]);
        assert_eq!(track(&timeline, "run", "n1").len(), 4);
    }
}
