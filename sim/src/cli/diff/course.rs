//! Compares two runs by their faults, leaders and fill positions.
//!
//! Two seeds differ in every time and in most node numbers. A [`Fact`] therefore names nodes by their roles and moments
//! by the faults before them. Its time and nodes are shown, but not compared.

use std::collections::{BTreeMap, BTreeSet};

use similar::TextDiff;

use crate::outcome::chronicle::{Chronicle, Positions, Reign};
use crate::outcome::curve::FillCurve;
use crate::outcome::injected::InjectedFault;
use crate::outcome::report::Report;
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

/// The report of a run, and its faults that hit, oldest first.
struct Run<'a> {
    report: &'a Report,
    faults: Vec<&'a InjectedFault>,
    /// The time of each recorded event.
    event_times: &'a [u64],
}

impl Course {
    /// The course of a run. Without its `chronicle`, the leaders and keys are unknown.
    pub(crate) fn of(report: &Report, chronicle: Option<&Chronicle>, event_times: &[u64]) -> Course {
        let mut faults = Vec::from_iter(report.faults.iter().filter(|fault| fault.hit));
        faults.sort_by_key(|fault| fault.events_before);
        let run = Run { report, faults, event_times };
        let reigns = chronicle.map(|chronicle| chronicle.reigns.as_slice());

        let mut course = Course::default();
        let faults = (1..).zip(&run.faults).map(|(number, fault)| run.fault(number, fault, reigns));
        course.add(Topic::Faults, "faults".to_string(), faults.collect());
        for of_region in reigns.unwrap_or_default().chunk_by(|a, b| a.region == b.region) {
            course.add(
                Topic::Leaders,
                format!("leaders of {}", run.name(&of_region[0].region)),
                run.leaders(of_region),
            );
        }
        for positions in chronicle.iter().flat_map(|chronicle| &chronicle.positions) {
            let heading = format!("position of {} in {}", run.name(&positions.region), run.name(&positions.feeder));
            course.add(Topic::Fills, heading, run.positions(positions));
        }
        for curve in &report.curves {
            course.add(
                Topic::Fills,
                format!("fill of {} from {}", curve.name, run.name(&curve.source)),
                run.curve(curve),
            );
        }
        course
    }

    /// Each heading, with its facts if they differ: `-` for this run, `+` for the other.
    pub(crate) fn compare(&self, other: &Course) -> Vec<String> {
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

    fn add(&mut self, topic: Topic, heading: String, facts: Vec<Fact>) {
        if !facts.is_empty() {
            self.0.entry((topic, heading)).or_default().extend(facts);
        }
    }
}

impl Run<'_> {
    fn fault(&self, number: usize, fault: &InjectedFault, reigns: Option<&[Reign]>) -> Fact {
        // The second victim of a transfer is the successor.
        let is_hit = |reign: &&Reign| match fault.verb.as_str() {
            "transfer_leader" => fault.region.as_ref() == Some(&reign.region),
            _ => fault.victims.contains(&reign.node),
        };
        let is_current = |reign: &&Reign| (reign.from_us..=reign.until_us.unwrap_or(u64::MAX)).contains(&fault.at_us);
        let led = reigns.into_iter().flatten().filter(is_current).filter(is_hit);
        let led = Vec::from_iter(led.map(|reign| self.name(&reign.region)));
        let role = match led.is_empty() {
            true if fault.victims.is_empty() || reigns.is_none() => String::new(),
            true => "; hits no leader".to_string(),
            false => format!("; hits the leader of {}", led.join(", ")),
        };

        let victims: String = fault.victims.iter().map(|node| format!("n{node}, ")).collect();
        let detail = format!("fault {number}, {victims}{}, event {}", time(fault.at_us), fault.events_before);
        Fact { what: self.report.wording.plain(&fault.what) + &role, detail }
    }

    /// The elections of one region.
    fn leaders(&self, reigns: &[Reign]) -> Vec<Fact> {
        let election = |(at, reign): (usize, &Reign)| {
            let who = match reigns[..at].last() {
                Some(before) if before.node == reign.node => "the same node again",
                Some(_) => "another node",
                None => "the first leader",
            };
            let after = match self.faults.partition_point(|fault| fault.at_us < reign.from_us) {
                0 => String::new(),
                faults => format!(", after fault {faults}"),
            };
            let detail = format!("n{}, term {}, {}", reign.node, reign.term, self.moment(reign.from_us));
            Fact { what: format!("{who}{after}"), detail }
        };
        reigns.iter().enumerate().map(election).collect()
    }

    /// Where each fault and each resume of its fill met one region of a view.
    fn positions(&self, positions: &Positions) -> Vec<Fact> {
        let Positions { region, feeder, leg, stored, rejected, last } = positions;
        let is_own =
            |curve: &&FillCurve| curve.source == *feeder && curve.leg == *leg && curve.destinations.contains(region);
        let around = |at: u64| stored.split_at(stored.partition_point(|(time, _)| *time < at));

        let mut moments = Vec::from_iter(rejected.iter().map(|(at, why)| (*at, format!("refuses a batch: {why}"))));
        if let Some(curve) = self.report.curves.iter().find(is_own) {
            for (at, fault) in self.faults_within(curve) {
                // A rule may fire within the microsecond of the batch that it waited for.
                moments.extend(around(at + 1).0.last().map(|(_, position)| (at, format!("{fault} at {position}"))));
            }
            for resume in &curve.resumes {
                if let ([.., (_, from)], [(at, to), ..]) = around(resume.at_us) {
                    moments.push((*at, format!("resumes: moves from {from} to {to}")));
                }
            }
        }
        in_order(moments, format!("ends at {last}"), |at| self.moment(at))
    }

    fn curve(&self, curve: &FillCurve) -> Vec<Fact> {
        let at_rows = |at: u64, what: &str, rows: u64| (at, format!("{what} at {rows} of {} rows", curve.rows));
        let faults = self.faults_within(curve).map(|(at, fault)| at_rows(at, &fault, curve.stored_before(at + 1)));
        let resumes = curve.resumes.iter().map(|one| at_rows(one.at_us, "resumed", curve.stored_before(one.at_us)));
        let end = if curve.done_us.is_some() { "complete" } else { "incomplete" };
        in_order(faults.chain(resumes).collect(), format!("{end} with {}", counted(curve.stored(), "row")), time)
    }

    /// The time and the name of each fault during the fill.
    fn faults_within(&self, curve: &FillCurve) -> impl Iterator<Item = (u64, String)> {
        let span = curve.points.first().map_or(u64::MAX, |(at, _)| *at)..curve.done_us.unwrap_or(u64::MAX);
        let within = (1..).zip(&self.faults).filter(move |(_, fault)| span.contains(&fault.at_us));
        within.map(|(number, fault): (usize, _)| (fault.at_us, format!("fault {number}")))
    }

    /// A time, with the number of its last event if the run has any.
    fn moment(&self, at_us: u64) -> String {
        match self.event_times.partition_point(|time| *time <= at_us) {
            0 => time(at_us),
            event => format!("{}, event {event}", time(at_us)),
        }
    }

    fn name(&self, region: &str) -> String {
        region_name(&self.report.tables, region).unwrap_or_else(|| region.to_string())
    }
}

/// The `moments` by their times, and then the `end`.
fn in_order(mut moments: Vec<(u64, String)>, end: String, detail: impl Fn(u64) -> String) -> Vec<Fact> {
    moments.sort_by_key(|(at, _)| *at);
    let facts = moments.into_iter().map(|(at, what)| Fact { what, detail: detail(at) });
    facts.chain([Fact { what: end, detail: String::new() }]).collect()
}

fn time(at_us: u64) -> String {
    seconds(at_us / 1_000)
}
