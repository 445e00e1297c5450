//! What a scenario claims to have hit: a closed set of sentences, and the count that proves them.
//!
//! A sentence that stays unproved makes the run vacuous: nothing was shown.
//!
//! A statement that is refused with `storage_full` proves `a disk was full`. An upper bound on that claim counts only
//! failed disk operations.

mod limit;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use engine::event::Event;
use engine::types::{NodeId, RegionId};

use self::limit::Limit;
use super::condition::Condition;
use super::period::as_text;
use super::position::one_of;
use super::target::{Region, Regions, table_name};
use crate::outcome::report::Effect;
use crate::outcome::resumed::Resumed;

/// One sentence about what must have happened, with what proves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Happened {
    /// As it was written.
    pub text: String,
    /// What has to be counted.
    pub claim: Claim,
    /// How often, per region if it is claimed of each.
    pub at_least: u64,
    /// How often at most, likewise. More often is a safety failure.
    pub at_most: Option<u64>,
    /// Of each region of the claim, not of any of them.
    pub each: bool,
}

/// What has to be counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Events.
    Event(Condition),
    /// An effect of faults.
    Effect(Effect),
    /// A node was lost (power loss or crash) in this role while it had rows of a client unacknowledged.
    Lost(Role, Regions),
    /// Regions got another leader than their first.
    LeaderChanged(Regions),
}

/// What a lost node was to a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It led.
    Leader,
    /// It followed.
    Follower,
}

/// Sentences about effects.
const EFFECTS: &[(&str, Effect)] = &[
    ("unsynced bytes were lost", Effect::UnsyncedBytesLost),
    ("a sector was torn", Effect::SectorsTorn),
    ("a directory entry was lost", Effect::DirectoryEntriesLost),
    ("a disk operation failed", Effect::IoErrors),
    ("a disk rotted", Effect::Rotted),
    ("a sector could not be read", Effect::BadSectors),
    ("a write was misdirected", Effect::WritesMisdirected),
    ("a sync lied", Effect::SyncsLied),
    ("a disk was wiped", Effect::DisksWiped),
    ("a replica was wiped", Effect::ReplicasWiped),
    ("a log was wiped", Effect::LogsWiped),
    ("the end of a log was lost", Effect::LogEndsLost),
    ("a disk was full", Effect::DiskFull),
    ("a disk stalled", Effect::Stalls),
    ("a connection was cut", Effect::ConnectionsCut),
    ("a connection was forgotten", Effect::ConnectionsForgotten),
    ("segments were held back", Effect::SegmentsHeld),
    ("segments were slowed down", Effect::SegmentsSlowed),
    ("a node was starved", Effect::Starved),
    ("a partition was healed", Effect::Heals),
    ("a request was lost", Effect::RequestsLost),
    ("an answer was lost", Effect::AnswersLost),
    ("a request or an answer was late", Effect::FramesLate),
    ("a request was repeated", Effect::RequestsRepeated),
    ("a node lost power", Effect::PowerLosses),
    ("a process crashed", Effect::Crashes),
    ("a node was restarted", Effect::Restarts),
    ("a node was paused", Effect::Pauses),
    ("a paused node went on", Effect::Resumes),
    ("a leader was asked to hand over", Effect::Transfers),
    ("a clock was wrong", Effect::ClocksChanged),
    ("a node started with other options", Effect::OptionsChanged),
];

/// Sentences about events; those whose event has a region may add `in REGIONS`.
const EVENTS: &[(&str, &str)] = &[
    ("a snapshot was installed", "SnapshotInstalled"),
    ("a write was answered from the session", "WriteRepeated"),
    ("a torn tail was cut", "LogOpened with torn_bytes > 0"),
    ("a write was refused because its rows had changed", "WriteConflict"),
    ("a write met a table that was altered since it was made", "WriteOutdated"),
    ("a flush finished", "FlushFinished"),
    ("a flush failed", "FlushFailed"),
    ("files were compacted", "CompactionFinished"),
    ("versions that nobody can read were dropped", "CompactionFinished with dropped > 0"),
    ("a compaction failed", "CompactionFailed"),
    ("a log was purged", "Purged"),
    ("a log was truncated", "Truncated"),
    ("a replica was reopened after a failed write", "ReplicaReopening"),
    ("a stale route was refreshed", "RouteRefreshed"),
    ("requests were cut off with a connection", "PeerLost with unanswered > 0"),
    (RESUMED, "FillResumed with is_live = false"),
    ("a live view was resumed", "FillResumed with is_live = true"),
    ("a batch was refused", "BatchRefused"),
    ("a view became ready", "ViewReady"),
    ("a view failed", "ViewFailed"),
];

/// The events that the harness causes when it scans replicas, reads tables and logs checksums.
const OF_PROBES: &[&str] = &[
    "PageRead",
    "IndexUsed",
    "FollowerRead",
    "FollowerReadRefused",
    "RouteRefreshed",
    "PeerConnected",
    "Appended",
    "Durable",
    "Committed",
    "Applied",
];

const WRITTEN: &str = "rows were written during a fill";
const RESUMED: &str = "a fill was resumed";
const LOST: &str = "rows were unacknowledged when the ";
const CHANGED: &str = "the leader of ";
const EACH: &str = "each region of ";

impl Happened {
    /// Whether it allows that an event of one of these kinds happens.
    pub(crate) fn is_about(&self, kinds: &[&str]) -> bool {
        self.at_most != Some(0)
            && matches!(&self.claim, Claim::Event(condition) if kinds.contains(&condition.event.as_str()))
    }

    /// Whether it bounds resumes, and has met only fills that went on without one.
    pub(crate) fn lacks_a_resume(&self, resumes: &[Resumed]) -> bool {
        let mut all = resumes.iter().flat_map(Resumed::by_fault);
        self.limit().is_some_and(|limit| !all.any(|resumed| limit.applies_to(resumed) && !resumed.was_undisturbed))
    }

    /// Whether it claims that a fill was resumed. That counts once for each new attempt that still had rows to store.
    pub(crate) fn is_about_resumed_fills(&self) -> bool {
        self.text.starts_with(RESUMED)
    }

    /// Whether the facts of fills prove it, and not the events of its claim.
    pub(crate) fn is_about_fills(&self) -> bool {
        self.is_about_resumed_fills() || self.text.starts_with(WRITTEN) || self.limit().is_some()
    }

    /// The bound that it puts on resumes.
    pub(crate) fn limit(&self) -> Option<Limit<'_>> {
        Limit::parse(&self.text).ok().flatten()
    }

    /// Every form that a sentence can have, for messages and the schema.
    pub fn forms() -> Vec<String> {
        let mut forms: Vec<String> = EFFECTS.iter().map(|(text, _)| (*text).to_string()).collect();
        forms.extend(EVENTS.iter().map(|(text, event)| match has_region(event) {
            true => format!("{text} [in REGIONS]"),
            false => (*text).to_string(),
        }));
        forms.push(WRITTEN.to_string());
        forms.extend(limit::FORMS.map(str::to_string));
        forms.push("rows were unacknowledged when the leader|follower of REGIONS was lost".to_string());
        forms.push("the leader of REGIONS changed".to_string());
        forms.push("EVENT [on nN] [with FIELD = VALUE [and FIELD >= NUMBER ..]]".to_string());
        forms
    }
}

fn has_region(event: &str) -> bool {
    let name = event.split(' ').next().unwrap_or(event);
    let fields = engine::event::SCHEMA.iter().find(|(kind, _)| *kind == name).map_or(&[][..], |(_, fields)| *fields);
    fields.iter().any(|(field, _)| *field == "region")
}

impl FromStr for Happened {
    type Err = String;

    fn from_str(text: &str) -> Result<Happened, String> {
        if Limit::parse(text)?.is_some() {
            return Ok(Happened { text: text.to_string(), ..RESUMED.parse::<Happened>()? });
        }
        let split = [" at least ", " at most ", " exactly "].iter().filter_map(|words| text.find(words)).min();
        let (sentence, count) = text.split_at(split.unwrap_or(text.len()));
        let (at_least, at_most) = bounds(count).ok_or_else(|| {
            format!(
                "expected \"at least N times\" (N from 1), \"at most N times\", \"at least N and at most M times\" (M from N) or \
                 \"exactly N times\", found \"{}\"",
                count.trim()
            )
        })?;
        let (claim, each) = claim(sentence)?;
        Ok(Happened { text: text.to_string(), claim, at_least, at_most, each })
    }
}

/// The least and the most count that the end of a sentence allows.
fn bounds(count: &str) -> Option<(u64, Option<u64>)> {
    let number = |word: &str| match word {
        "once" => Some(1),
        "twice" => Some(2),
        digits => digits.parse::<u64>().ok(),
    };
    let words: Vec<&str> = count.split_whitespace().filter(|word| !matches!(*word, "time" | "times" | "and")).collect();
    match words.as_slice() {
        [] => Some((1, None)),
        ["at", "least", least] => number(least).filter(|least| *least > 0).map(|least| (least, None)),
        ["at", "most", most] => Some((0, Some(number(most)?))),
        ["exactly", times] => number(times).map(|times| (times, Some(times))),
        ["at", "least", least, "at", "most", most] | ["at", "most", most, "at", "least", least] => {
            let (least, most) = (number(least)?, number(most)?);
            (least <= most).then_some((least, Some(most)))
        }
        _ => None,
    }
}

fn claim(sentence: &str) -> Result<(Claim, bool), String> {
    if let Some((_, effect)) = EFFECTS.iter().find(|(text, _)| *text == sentence) {
        return Ok((Claim::Effect(*effect), false));
    }
    if sentence == WRITTEN {
        return Ok((Claim::Event("WriteAnswered".parse()?), false));
    }
    for (text, event) in EVENTS {
        let Some(rest) = sentence.strip_prefix(text) else { continue };
        let mut condition: Condition = event.parse()?;
        if rest.is_empty() {
            return Ok((Claim::Event(condition), false));
        }
        if let Some(place) = rest.strip_prefix(" in ")
            && has_region(event)
        {
            let (regions, each) = regions(place)?;
            condition.require("region", &regions.to_string())?;
            return Ok((Claim::Event(condition), each));
        }
    }
    if let Some(rest) = sentence.strip_prefix(LOST)
        && let Some(rest) = rest.strip_suffix(" was lost")
        && let Some((role, place)) = rest.split_once(" of ")
        && let Some(role) = [("leader", Role::Leader), ("follower", Role::Follower)]
            .into_iter()
            .find_map(|(name, value)| (name == role).then_some(value))
    {
        let (regions, each) = regions(place)?;
        return Ok((Claim::Lost(role, regions), each));
    }
    if let Some(rest) = sentence.strip_prefix(CHANGED)
        && let Some(place) = rest.strip_suffix(" changed")
    {
        let (regions, each) = regions(place)?;
        return Ok((Claim::LeaderChanged(regions), each));
    }
    if sentence.starts_with(|c: char| c.is_ascii_uppercase()) {
        return Ok((Claim::Event(sentence.parse()?), false));
    }
    let forms = Happened::forms();
    let forms: Vec<&str> = forms.iter().map(String::as_str).collect();
    Err(one_of("a claim", sentence, &forms))
}

/// `flights/1`, `flights/*`, `meta`, or `each region of flights`: of each, not of any.
fn regions(text: &str) -> Result<(Regions, bool), String> {
    match text.strip_prefix(EACH) {
        Some(table) => Ok((Regions::OfTable(table_name(table)?), true)),
        None => match text.parse()? {
            Regions::One(Region::It) => Err("expected regions by name; \"it\" can be used only in a rule".into()),
            regions => Ok((regions, false)),
        },
    }
}

impl fmt::Display for Happened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

as_text!(Happened);

/// Counts what the sentences of a scenario need, but for the effects of faults, which others count.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// Each sentence with its count by region (as events show it), `""` for what has none.
    counts: Vec<(Happened, BTreeMap<String, u64>)>,
    /// Events by kind: what was seen instead, when a sentence stays unproved.
    seen: BTreeMap<&'static str, u64>,
    /// The harness is at work, and the scenario is not.
    is_probing: bool,
    /// A sentence for each resume that is beyond a claimed bound.
    broken: Vec<(Happened, String)>,
    /// Several faults have shared a resume.
    has_shared_resume: bool,
}

impl Tally {
    /// Nothing counted yet.
    pub(crate) fn new(happened: &[Happened]) -> Tally {
        Tally {
            counts: happened.iter().map(|sentence| (sentence.clone(), BTreeMap::new())).collect(),
            seen: BTreeMap::new(),
            is_probing: false,
            broken: Vec::new(),
            has_shared_resume: false,
        }
    }

    /// Says whether the harness causes the events from now on. Returns the previous value.
    pub(crate) fn set_probing(&mut self, is_probing: bool) -> bool {
        std::mem::replace(&mut self.is_probing, is_probing)
    }

    /// The run has ended with these resumes. So many source regions were `written` during a fill.
    pub(crate) fn fills_ended(&mut self, resumes: &[Resumed], written: u64) {
        self.has_shared_resume = resumes.iter().any(|resumed| !resumed.shared.is_empty());
        for (sentence, counts) in &mut self.counts {
            if sentence.text.starts_with(WRITTEN) {
                counts.insert(String::new(), written);
            }
            let Some(limit) = sentence.limit() else { continue };
            for resumed in resumes.iter().flat_map(Resumed::by_fault).filter(|resumed| limit.applies_to(resumed)) {
                *counts.entry(String::new()).or_default() += 1;
                if !limit.allows(resumed) {
                    self.broken.push((sentence.clone(), format!("\"{sentence}\" does not hold: {}", resumed.line())));
                }
            }
        }
    }

    /// Counts an event. `is_another` says that it elects another leader.
    pub(crate) fn count(
        &mut self,
        node: NodeId,
        event: &Event,
        is_another: bool,
        table: &dyn Fn(u32) -> Option<String>,
    ) {
        if self.is_probing && OF_PROBES.contains(&event.name()) {
            return;
        }
        *self.seen.entry(event.name()).or_default() += 1;
        let region = event.field("region").unwrap_or_default();
        for (sentence, counts) in &mut self.counts {
            let counted = match &sentence.claim {
                Claim::Event(condition) => condition.matches(node, event, table, None) && !sentence.is_about_fills(),
                Claim::LeaderChanged(regions) => is_another && regions.contain(&region, table, None),
                Claim::Effect(_) | Claim::Lost(..) => false,
            };
            if counted {
                *counts.entry(region.clone()).or_default() += 1;
            }
        }
    }

    /// The fill of a view or an index from `region` has resumed on `node`.
    pub(crate) fn fill_resumed(&mut self, node: NodeId, region: RegionId, table: &dyn Fn(u32) -> Option<String>) {
        let (replica, view) = Default::default();
        let event = Event::FillResumed { region, replica, view, leg: 0, round: 0, is_live: false };
        for (sentence, counts) in self.counts.iter_mut().filter(|(sentence, _)| sentence.is_about_resumed_fills()) {
            if matches!(&sentence.claim, Claim::Event(condition) if condition.matches(node, &event, table, None)) {
                *counts.entry(region.to_string()).or_default() += 1;
            }
        }
    }

    /// A node was lost that was `role` to `region` (as events show it) and had `rows` unacknowledged.
    pub(crate) fn lost(&mut self, role: Role, region: &str, rows: u64, table: &dyn Fn(u32) -> Option<String>) {
        for (sentence, counts) in &mut self.counts {
            if let Claim::Lost(wanted, regions) = &sentence.claim
                && *wanted == role
                && rows > 0
                && regions.contain(region, table, None)
            {
                *counts.entry(region.to_string()).or_default() += 1;
            }
        }
    }

    /// What was seen in place of `claim`, if it stays unproved.
    pub(crate) fn shortfall(
        &self,
        claim: &Happened,
        regions_of: &dyn Fn(&str) -> u32,
        effects: &BTreeMap<Effect, u64>,
    ) -> Option<String> {
        let (sentence, counts) =
            self.counts.iter().find(|(sentence, _)| sentence == claim).expect("the claim is counted");
        if sentence.each {
            let wanted = sentence.table().map_or(1, regions_of).max(1) as usize;
            let reached = counts.values().filter(|count| **count >= sentence.at_least).count();
            return (sentence.at_least > 0 && reached < wanted)
                .then(|| format!("\"{sentence}\": in {reached} of {wanted} regions{}", self.instead(sentence)));
        }
        let total = total(sentence, counts, effects);
        (total < sentence.at_least)
            .then(|| format!("\"{sentence}\": {total} of {} times{}", sentence.at_least, self.instead(sentence)))
    }

    /// The ways in which the run is beyond the bounds of `claim`.
    pub(crate) fn excess(&self, claim: &Happened, effects: &BTreeMap<Effect, u64>) -> Vec<String> {
        let exceeded = self.counts.iter().find(|(sentence, _)| sentence == claim).and_then(|(sentence, counts)| {
            let (count, place) = match sentence.each {
                true => (*counts.values().max()?, " in one region"),
                false => (total(sentence, counts, effects), ""),
            };
            (count > sentence.at_most?).then(|| format!("\"{sentence}\" does not hold: the count is {count}{place}"))
        });
        let broken = self.broken.iter().filter(|(sentence, _)| sentence == claim);
        exceeded.into_iter().chain(broken.map(|(_, why)| why.clone())).collect()
    }

    fn instead(&self, sentence: &Happened) -> String {
        if sentence.text.starts_with(WRITTEN) {
            return " (start the writes with a `progress` rule)".to_string();
        }
        if sentence.is_about_resumed_fills() && self.has_shared_resume {
            return " (faults shared a resume, because no row was stored between them; move their `progress` further apart)".to_string();
        }
        if sentence.is_about_fills() {
            return " (a fill counts as resumed only if rows were left to send, and a leader took it over or had to resend)".to_string();
        }
        let kind = match &sentence.claim {
            Claim::Event(condition) => condition.event.as_str(),
            Claim::LeaderChanged(_) => "BecameLeader",
            Claim::Effect(_) | Claim::Lost(..) => return String::new(),
        };
        format!(" ({kind} was seen {} times in all)", self.seen.get(kind).copied().unwrap_or(0))
    }
}

fn total(sentence: &Happened, by_region: &BTreeMap<String, u64>, effects: &BTreeMap<Effect, u64>) -> u64 {
    match &sentence.claim {
        Claim::Effect(effect) => effects.get(effect).copied().unwrap_or_default(),
        _ => by_region.values().sum(),
    }
}

impl Happened {
    fn table(&self) -> Option<&str> {
        let regions = match &self.claim {
            Claim::Lost(_, regions) | Claim::LeaderChanged(regions) => regions,
            Claim::Event(condition) => condition.fields.iter().find_map(|(_, test)| match test {
                super::condition::Test::Region(regions) => Some(regions),
                _ => None,
            })?,
            Claim::Effect(_) => return None,
        };
        match regions {
            Regions::OfTable(table) => Some(table),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::types::{RegionId, ReplicaId, TableId};

    fn tables(id: u32) -> Option<String> {
        (id == 7).then(|| "flights".to_string())
    }

    fn elected(number: u32, replica: u64, term: u64) -> Event {
        Event::BecameLeader { region: RegionId::new(TableId(7), number), replica: ReplicaId(replica), term }
    }

    fn tally(sentences: &[&str]) -> Tally {
        Tally::new(&sentences.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>())
    }

    #[test]
    fn every_form_is_understood() {
        for form in Happened::forms() {
            let text = form.split(" [").next().unwrap().replace("leader|follower", "leader");
            let text = text.replace("REGIONS", "flights/*").replace("EVENT", "NodeStarted");
            let text = text.replace("TIME", "5s").replace("NUMBER", "7");
            assert!(text.parse::<Happened>().is_ok(), "{text}");
        }
        let sentence: Happened = "a snapshot was installed in each region of flights at least 2 times".parse().unwrap();
        assert!(sentence.each && sentence.at_least == 2);
        assert_eq!(
            "WriteRepeated with region = flights/1 at least 3 times".parse::<Happened>().map(|h| h.at_least),
            Ok(3)
        );
    }

    #[test]
    fn a_wrong_one_lists_what_is_possible() {
        for (text, hint) in [
            ("unsynced bytes where lost", "did you mean \"unsynced bytes were lost\""),
            ("fills resumed soon", "fills resumed within TIME"),
            ("fills resumed between rows 9 and 2", "the lower row first"),
            ("it rained", " more)"),
            ("installed a snapshot", "(a snapshot was installed [in REGIONS], "),
            ("a torn tail was cut in flights/1", "a torn tail was cut"),
            ("unsynced bytes were lost at least many times", "at least N times"),
            ("unsynced bytes were lost at least 0 times", "at least N times"),
            ("FlushFinnished at least 2 times", "did you mean \"FlushFinished\""),
            ("rows were unacknowledged when the owner of flights/* was lost", "leader|follower"),
            ("the leader of flights changed", "expected regions"),
        ] {
            let message = text.parse::<Happened>().unwrap_err();
            assert!(message.contains(hint), "{text}: {message}");
        }
    }

    impl Tally {
        /// The sentences that stay unproved, with what was seen. `regions_of` gives the number of regions of a table; `effects`
        /// are those of the faults.
        fn unproved(&self, regions_of: &dyn Fn(&str) -> u32, effects: &BTreeMap<Effect, u64>) -> Vec<String> {
            self.counts.iter().filter_map(|(sentence, _)| self.shortfall(sentence, regions_of, effects)).collect()
        }

        /// The sentences that happened more often than they allow, with their counts.
        fn exceeded(&self, effects: &BTreeMap<Effect, u64>) -> Vec<String> {
            self.counts.iter().flat_map(|(sentence, _)| self.excess(sentence, effects)).collect()
        }
    }

    #[test]
    fn a_sentence_is_proved_by_what_it_speaks_of_and_by_nothing_else() {
        let sentences = ["unsynced bytes were lost", "rows were unacknowledged when the leader of flights/* was lost"];
        let mut tally = tally(&sentences);
        let mut effects = BTreeMap::from([(Effect::Crashes, 1), (Effect::UnsyncedBytesLost, 0)]);
        assert_eq!(tally.unproved(&|_| 2, &effects).len(), 2);
        tally.lost(Role::Follower, "t7/0", 5, &tables);
        tally.lost(Role::Leader, "t7/0", 0, &tables);
        tally.lost(Role::Leader, "t8/0", 5, &tables);
        assert_eq!(tally.unproved(&|_| 2, &effects).len(), 2);
        effects.insert(Effect::UnsyncedBytesLost, 4096);
        tally.lost(Role::Leader, "t7/0", 5, &tables);
        assert_eq!(tally.unproved(&|_| 2, &effects), Vec::<String>::new());
    }

    #[test]
    fn an_upper_bound_allows_none_and_fails_above_it() {
        let sentences = [
            "a process crashed at most 2 times",
            "a node lost power at least once and at most twice",
            "the leader of each region of flights changed at most once",
            "a disk was full exactly 0 times",
        ];
        let mut tally = tally(&sentences);
        let within = BTreeMap::from([(Effect::Crashes, 2), (Effect::PowerLosses, 1)]);
        assert_eq!(tally.unproved(&|_| 2, &BTreeMap::new()).len(), 1);
        for (number, replica, is_another) in [(0, 1, false), (0, 2, true), (1, 4, false), (1, 5, true)] {
            tally.count(NodeId(1), &elected(number, replica, 1), is_another, &tables);
        }
        assert!(tally.exceeded(&within).is_empty() && tally.unproved(&|_| 2, &within).is_empty());
        tally.count(NodeId(1), &elected(0, 1, 2), true, &tables);
        let beyond = BTreeMap::from([(Effect::Crashes, 3), (Effect::PowerLosses, 3), (Effect::DiskFull, 1)]);
        assert_eq!(tally.exceeded(&beyond).len(), 4);
        assert!("a process crashed at least 3 and at most 2 times".parse::<Happened>().is_err());
    }

    #[test]
    fn every_effect_can_be_claimed() {
        let claimed: Vec<Effect> = EFFECTS.iter().map(|(_, effect)| *effect).collect();
        assert!(Effect::ALL.iter().all(|(effect, _)| claimed.contains(effect)), "{claimed:?}");
    }

    #[test]
    fn what_is_claimed_of_each_region_must_happen_in_each() {
        let mut tally = tally(&["the leader of each region of flights changed"]);
        for (number, replica, term) in [(0, 1, 1), (1, 4, 1), (0, 2, 2), (1, 4, 3)] {
            tally.count(NodeId(1), &elected(number, replica, term), replica == 2, &tables);
        }
        let unproved = tally.unproved(&|_| 2, &BTreeMap::new());
        assert_eq!(
            unproved,
            [
                "\"the leader of each region of flights changed\": in 1 of 2 regions (BecameLeader was seen 4 times in all)"
            ]
        );
        tally.count(NodeId(1), &elected(1, 5, 4), true, &tables);
        assert!(tally.unproved(&|_| 2, &BTreeMap::new()).is_empty());
    }
}
