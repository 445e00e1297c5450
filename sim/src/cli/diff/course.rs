//! Compares two runs by their faults, leaders and fill positions.
//!
//! Two seeds differ in every time and in most node numbers. A [`Fact`] therefore names nodes by their roles and moments
//! by the faults before them. Its time and nodes are shown, but not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use similar::TextDiff;

use crate::outcome::curve::FillCurve;
use crate::outcome::injected::InjectedFault;
use crate::outcome::report::SeedReport;
use crate::report::timeline::recorded::{self, Recorded};
use crate::text::{counted, region_name, seconds};

/// What happened in a run, under headings.
#[derive(Default)]
pub(super) struct Course(BTreeMap<(Topic, String), Vec<Fact>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Faults,
    Leaders,
    Fills,
}

struct Fact {
    /// The part that is compared.
    what: String,
    /// When and where.
    detail: String,
}

/// Follows the events of one run. Regions are keyed by id.
struct Reader<'a> {
    report: &'a SeedReport,
    course: Course,
    events: u64,
    /// The number of faults so far.
    faults: usize,
    /// The number, time and event of each fault whose positions are not listed yet. A rule can fire between an entry's
    /// `Applied` and its `BatchAbsorbed`.
    unplaced: Vec<(usize, u64, u64)>,
    /// The latest term of each region, and the node that won it.
    elected: BTreeMap<String, (u64, u64)>,
    /// The regions whose latest leader has gone down.
    leaderless: BTreeSet<String>,
    /// The last entry of each region that any replica has applied.
    applied: BTreeMap<String, u64>,
    /// Whether the latest entry was applied for the first time. Followers and restarts repeat its events.
    is_first_apply: bool,
    /// By region of a view and its feeder.
    fills: BTreeMap<(String, String), Stored>,
    /// The regions of views that are ready.
    ready: BTreeSet<String>,
}

/// What a region of a view has from one feeder.
#[derive(Default)]
struct Stored {
    position: String,
    /// A leader has resumed the fill, and no batch was stored since.
    is_resuming: bool,
}

impl Course {
    /// The course of a run. Without its `events`, the leaders and keys are unknown.
    pub fn read(report: &SeedReport, events: Option<&Path>) -> Result<Course, String> {
        let mut reader = Reader {
            report,
            course: Course::default(),
            events: 0,
            faults: 0,
            unplaced: Vec::new(),
            elected: BTreeMap::new(),
            leaderless: BTreeSet::new(),
            applied: BTreeMap::new(),
            is_first_apply: false,
            fills: BTreeMap::new(),
            ready: BTreeSet::new(),
        };
        let mut faults: Vec<&InjectedFault> = report.faults.iter().filter(|fault| fault.hit).collect();
        faults.sort_by_key(|fault| fault.events_before);
        if let Some(events) = events {
            recorded::each(events, |event| {
                while let Some(fault) = faults.get(reader.faults).filter(|fault| fault.events_before <= reader.events) {
                    reader.fault(fault);
                }
                reader.event(event);
            })?;
        }
        faults.iter().skip(reader.faults).for_each(|fault| reader.fault(fault));
        reader.place_faults();

        for (fill, stored) in &reader.fills {
            let what = format!("ends at {}", stored.position);
            reader.course.add(position_heading(report, fill), what, String::new());
        }
        report.curves.iter().for_each(|curve| reader.curve(curve, &faults));
        Ok(reader.course)
    }

    /// Each heading, with its facts if they differ: `-` for this run, `+` for the other.
    pub fn compare(&self, other: &Course) -> Vec<String> {
        let mut lines = Vec::new();
        for key in self.0.keys().chain(other.0.keys()).collect::<BTreeSet<_>>() {
            let facts = [self, other].map(|course| course.0.get(key).map_or(&[][..], Vec::as_slice));
            let [old, new] = facts.map(|facts| facts.iter().map(|fact| fact.what.as_str()).collect::<Vec<_>>());
            lines.push(format!("{}:{}", key.1, if old == new { " the same" } else { "" }));
            // The other facts refer to the faults.
            if old == new && key.0 != Topic::Faults {
                continue;
            }

            let diff = TextDiff::configure().diff_slices(&old, &new);
            for change in diff.iter_all_changes() {
                let (sign, detail) = match (change.old_index(), change.new_index()) {
                    (Some(at), None) => ('-', facts[0][at].detail.clone()),
                    (None, Some(at)) => ('+', facts[1][at].detail.clone()),
                    (Some(a), Some(b)) if key.0 == Topic::Faults => {
                        (' ', format!("{} | {}", facts[0][a].detail, facts[1][b].detail))
                    }
                    _ => (' ', String::new()),
                };
                let detail = if detail.is_empty() { String::new() } else { format!("  [{detail}]") };
                lines.push(format!("  {sign} {}{detail}", change.value()));
            }
        }
        lines
    }

    fn add(&mut self, heading: (Topic, String), what: String, detail: String) {
        self.0.entry(heading).or_default().push(Fact { what, detail });
    }
}

impl Reader<'_> {
    fn fault(&mut self, fault: &InjectedFault) {
        self.faults += 1;
        // The second victim of a transfer is the successor.
        let is_transfer = fault.verb == "transfer_leader";
        let is_hit = |region: &String, node: &u64| match is_transfer {
            true => fault.region.as_ref() == Some(region),
            false => fault.victims.contains(node) && !self.leaderless.contains(region),
        };
        let led = self.elected.iter().filter(|(region, (_, node))| is_hit(region, node));
        let led: Vec<String> = led.map(|(region, _)| name(self.report, region)).collect();
        let role = match led.is_empty() {
            true if fault.victims.is_empty() || self.events == 0 => String::new(),
            true => "; hits no leader".to_string(),
            false => format!("; hits the leader of {}", led.join(", ")),
        };
        let victims: String = fault.victims.iter().map(|node| format!("n{node}, ")).collect();
        let detail = format!("fault {}, {victims}{}", self.faults, moment(fault.at_us, fault.events_before));
        self.course.add(
            (Topic::Faults, "faults".to_string()),
            crate::outcome::wording::plain(&fault.what) + &role,
            detail,
        );
        self.unplaced.push((self.faults, fault.at_us, fault.events_before));
    }

    fn place_faults(&mut self) {
        for (number, at_us, event) in self.unplaced.drain(..) {
            for (fill, stored) in self.fills.iter().filter(|((region, _), _)| !self.ready.contains(region)) {
                let what = format!("fault {number} at {}", stored.position);
                self.course.add(position_heading(self.report, fill), what, moment(at_us, event));
            }
        }
    }

    fn event(&mut self, event: &Recorded<'_>) {
        self.events += 1;
        if event.kind == "Applied" {
            self.place_faults();
        }
        if let Some((region, index)) = event.applied() {
            let last = self.applied.entry(region.to_string()).or_default();
            self.is_first_apply = index > *last;
            *last = index.max(*last);
        }
        let region = event.field("region").unwrap_or_default();
        match event.kind {
            "BecameLeader" => self.election(region, event),
            "down.begins" => {
                let led = self.elected.iter().filter(|(_, (_, node))| *node == event.node);
                self.leaderless.extend(led.map(|(region, _)| region.clone()));
            }
            "ViewReady" => _ = self.ready.insert(region.to_string()),
            "FillResumed" if event.field("is_live") == Some("false") => {
                let fed =
                    self.fills.iter_mut().filter(|((view, feeder), _)| feeder == region && !self.ready.contains(view));
                fed.for_each(|(_, stored)| stored.is_resuming = true);
            }
            "BatchAbsorbed" | "BatchRefused" if self.is_first_apply => self.batch(region, event),
            _ => {}
        }
    }

    fn election(&mut self, region: &str, event: &Recorded<'_>) {
        let term: u64 = event.field("term").and_then(|term| term.parse().ok()).unwrap_or_default();
        let who = match self.elected.get(region) {
            Some((latest, _)) if *latest > term => return,
            Some((_, node)) if *node == event.node => "the same node again",
            Some(_) => "another node",
            None => "the first leader",
        };
        self.elected.insert(region.to_string(), (term, event.node));
        self.leaderless.remove(region);

        let after = if self.faults == 0 { String::new() } else { format!(", after fault {}", self.faults) };
        let heading = (Topic::Leaders, format!("leaders of {}", name(self.report, region)));
        let detail = format!("n{}, term {term}, {}", event.node, moment(event.at, self.events));
        self.course.add(heading, format!("{who}{after}"), detail);
    }

    fn batch(&mut self, region: &str, event: &Recorded<'_>) {
        let fill = (region.to_string(), event.field("feeder").unwrap_or_default().to_string());
        let heading = position_heading(self.report, &fill);
        let detail = moment(event.at, self.events);
        let rest = |field: &str| event.text.split_once(field).map_or("", |(_, rest)| rest);
        if event.kind == "BatchRefused" {
            // Batches overtake each other in every run.
            if !rest(" answer=").starts_with("the view is at ") {
                self.course.add(heading, format!("refuses a batch: {}", rest(" answer=")), detail);
            }
            return;
        }

        let position = rest(" position=");
        let stored = self.fills.entry(fill).or_default();
        if std::mem::take(&mut stored.is_resuming) {
            self.course.add(heading, format!("resumes: moves from {} to {position}", stored.position), detail);
        }
        stored.position = position.to_string();
    }

    fn curve(&mut self, curve: &FillCurve, faults: &[&InjectedFault]) {
        let start = curve.points.first().map_or(u64::MAX, |(at, _)| *at);
        let span = start..curve.done_us.unwrap_or(u64::MAX);
        let within = faults.iter().enumerate().filter(|(_, fault)| span.contains(&fault.at_us));
        let mut moments: Vec<(u64, String)> =
            within.map(|(at, fault)| (fault.at_us, format!("fault {}", at + 1))).collect();
        moments.extend(curve.resumes.iter().map(|resume| (resume.at_us, "resumed".to_string())));
        moments.sort_by_key(|(at, _)| *at);

        let heading = (Topic::Fills, format!("fill of {} from {}", curve.name, name(self.report, &curve.source)));
        for (at, what) in moments {
            let what = format!("{what} at {} of {} rows", curve.stored_before(at + 1), curve.rows);
            self.course.add(heading.clone(), what, seconds(at / 1_000));
        }
        let end = if curve.done_us.is_some() { "complete" } else { "incomplete" };
        self.course.add(heading, format!("{end} with {}", counted(curve.stored(), "row")), String::new());
    }
}

fn name(report: &SeedReport, region: &str) -> String {
    region_name(&report.tables, region).unwrap_or_else(|| region.to_string())
}

fn position_heading(report: &SeedReport, (region, feeder): &(String, String)) -> (Topic, String) {
    (Topic::Fills, format!("position of {} in {}", name(report, region), name(report, feeder)))
}

fn moment(at_us: u64, event: u64) -> String {
    format!("{}, event {event}", seconds(at_us / 1_000))
}
