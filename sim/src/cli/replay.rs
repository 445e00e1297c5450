//! `sim replay`
//!
//! A replay of a run directory uses its copies of the inputs if the project has changed. Without the recorded data, or
//! with an edited plan, it compares no fingerprints.

mod bisect;
mod debugger;
mod prefix;
mod sql;
mod until;

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};

use self::debugger::Debugger;
use self::prefix::{Reference, Runner, check_checkpoints};
use self::until::{Found, Until};
use super::{AllowSlow, Ended, Failure, Format, Work, here, note, project_for, removed, say, show, stop_on_signals};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::{Origin, Plan};
use crate::report::directory::{LOG, PLAN, Repro, only_seed, read_repro, write};
use crate::report::policy::Scope;
use crate::report::summary::Summary;
use crate::report::text::{counted, seconds};
use crate::report::timeline::TIMELINE;
use crate::report::totals::{Done, Totals};
use crate::run::breakpoint::Breakpoint;
use crate::run::watch::Watch;
use crate::run::{Requests, invariant, log};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::file::Cells;
use crate::scenario::folders::data_file;
use crate::scenario::target::Target;
use crate::search::{generate, vary};
use crate::sweep::batch::{Recording, argument, compared};
use crate::sweep::judge::{judge_alone, judge_plan};
use crate::sweep::log::node_file;
use crate::sweep::project::{Project, absolute};
use crate::sweep::{inputs, slow};
use crate::text::{command, near, quoted};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("of_nodes").args(["trace", "sql"]).multiple(true)))]
pub(super) struct Replay {
    /// A run directory, a plan (a TOML file), or a scenario with --seed. `swarm` is the generated one.
    what: String,
    /// The seed of a scenario.
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(..crate::sweep::seeds::END))]
    seed: Option<u64>,
    /// Draw what the scenario's file leaves open, as `run --vary` does for this seed.
    #[arg(long, requires = "seed")]
    vary: bool,
    /// Stop at a virtual time or an event: 5s, "event 5120", "BecameLeader orders/0 #2", "before fault", end. The events
    /// are an exact prefix of the whole run. A run that ends earlier is checked as usual.
    #[arg(long, value_name = "TIME|EVENT")]
    until: Option<Until>,
    /// Run this query on the replicas as they are at --until. It needs no leader. Repeat the flag for more queries.
    #[arg(long, value_name = "QUERY", requires = "until")]
    sql: Vec<String>,
    /// Run the seed under gdb or lldb, and stop it at --until. Arguments may follow: "gdb -ex bt".
    #[arg(long, value_name = "COMMAND", requires = "until")]
    debugger: Option<Debugger>,
    /// Use another schedule of tasks, the N-th. Results and stories must stay the same.
    #[arg(long, value_name = "N")]
    stir: Option<u64>,
    /// Keep a log of the run and one of each node: a level, or a filter like `engine=debug,openraft=info`.
    #[arg(long, value_name = "LEVEL")]
    trace: Option<String>,
    /// Read only the replicas of this node, such as n2, or show only its log.
    #[arg(long, value_name = "nN", requires = "of_nodes")]
    node: Option<Target>,
    /// Also print the log on the standard error. It is long.
    #[arg(long, requires = "trace")]
    show_log: bool,
    /// Keep the files of each node, as they are at the end, in `disks` of the run directory.
    #[arg(long)]
    disks: bool,
    /// Cut the power of all nodes at --until, and keep the run's history with the disks. `upgrade` uses this.
    #[arg(long, requires_all = ["until", "disks"], conflicts_with_all = ["sql", "debugger"])]
    handover: bool,
    /// List the points at which a [[branch]] of the plan can inject a fault, in `points` of the run directory.
    #[arg(long)]
    points: bool,
    #[command(flatten)]
    allow: AllowSlow,
    #[command(flatten)]
    work: Work,
    #[command(flatten)]
    bisect: bisect::Bisect,
}

/// The file that --points writes.
const POINTS: &str = "points";

/// The last option of a command that does not run a seed to its end.
const UNTIL: &str = " --until ";

/// What is to be replayed.
struct Subject {
    plan: Plan,
    /// Where its data is.
    data: PathBuf,
    source: String,
    /// The scenario's text, if it is in no file yet.
    text: Option<String>,
    command: String,
    /// The scenario, if the plan is exactly what it says for the seed: then the snapshots count.
    scenario: Option<Scenario>,
    /// The run directory that it must repeat, and its record.
    before: Option<(PathBuf, Repro)>,
    /// The warning that another build recorded it, unless that was printed already.
    other_build: Vec<String>,
    /// The signature of the recorded run's failure, if it had one.
    failure: Option<String>,
}

impl Replay {
    pub(super) fn run(self) -> Ended {
        let project = match project_for(std::slice::from_ref(&self.what)) {
            // A generated scenario needs no project.
            Err(_) if self.what == generate::NAME => here()?,
            Err(_) if self.what == removed::LONG && self.seed.is_some() => return Err(removed::long_generator()),
            found => found?,
        };
        self.check_flags()?;
        let mut subject = self.subject(&project)?;
        subject.check_data()?;
        let node = self.node(&subject.plan)?;
        if let Some(stir) = self.stir {
            subject.plan.stir = stir;
            subject.command.push_str(&format!(" --stir {stir}"));
            // It is another run than the one that was kept.
            (subject.before, subject.failure) = (None, None);
        }
        if let Some(until) = &self.until {
            subject.command.push_str(&format!("{UNTIL}{}", quoted(&until.to_string())));
        }
        // Only a whole run of the same plan can show that another build makes no difference.
        if subject.before.is_none() || self.until.is_some() {
            subject.other_build.drain(..).for_each(note);
        }

        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = self.work.sweep(&project, &[], &directory)?;
        let is_same_build = subject.before.iter().all(|(_, repro)| repro.other_build(&sweep.build).is_empty());
        let plan = Plan { list_points: self.points || subject.plan.list_points, ..subject.plan.clone() };
        let runner = Runner { sweep: &sweep, plan: &plan, data: &subject.data, stop: &stop };

        // Find the moment in the kept events, or else in a first run.
        let recorded = subject.before.as_ref().filter(|_| is_same_build && self.until.is_some());
        let mut reference = recorded.and_then(|(path, repro)| Reference::kept(path, &repro.report));
        let mut moment = None;
        if let Some(until) = self.until_event() {
            if reference.is_none() {
                reference = runner.record(until)?;
            }
            let Some(reference) = &reference else { return interrupted() };
            moment = Some(reference.find(until)?);
        }

        // Run it.
        let kept = inputs::seed_directory(&directory, &subject.plan, None, &subject.data, subject.scenario.as_ref());
        let kept = kept.map_err(Failure::harness)?;
        if let Some(text) = &subject.text {
            let file = kept.join(format!("{}.toml", subject.plan.scenario));
            write(&file, text).map_err(Failure::harness)?;
            subject.source = project.shown(&file);
        }
        let until = self.until.as_ref().and_then(Until::time);
        let recording = Recording { directory: Some(&kept), trace: self.trace.clone(), until, disks: self.disks };
        let (mut report, answers) = match moment.as_ref().zip(reference.as_ref()) {
            Some((moment, reference)) => runner.run(&recording, self.breakpoint(moment, reference, node))?,
            None => {
                let watch = subject.before.as_ref().and_then(|(_, before)| Watch::of(&before.report, false));
                let requests = Requests { handover: self.handover, watch, ..Requests::default() };
                (sweep.run_requested(plan.clone(), &subject.data, &recording, &requests, &stop), Vec::new())
            }
        };
        if report.outcome == Outcome::Interrupted {
            return interrupted();
        }
        if plan.list_points {
            let lines: Vec<String> = report.points.drain(..).map(|point| format!("{point}\n")).collect();
            write(&kept.join(POINTS), &lines.concat()).map_err(Failure::harness)?;
            note(format!("points: {}, {}", project.shown(&kept.join(POINTS)), counted(lines.len() as u64, "line")));
        }

        // Check it, and keep it.
        let mut report = subject.check(report, is_same_build);
        if let Some(reference) = &reference {
            report = reference.check(&kept, report)?;
        }
        sweep.write(&kept, &subject.source, &subject.command, &subject.plan, &report).map_err(Failure::harness)?;
        if self.trace.is_some() && self.work.format != Format::Json {
            self.tell_log(&project, &kept.join(LOG), node)?;
        }

        // Report it. A run that differs from its recording has not reached the moment.
        let moment = moment.filter(|_| report.outcome != Outcome::Nondeterminism);
        let done = Done {
            scenario: subject.plan.scenario.clone(),
            file: subject.source.clone(),
            seed: subject.plan.seed,
            cell: subject.plan.cell.clone(),
            report,
            directory: Some(PathBuf::from(project.shown(&kept))),
            replay: subject.command.clone(),
        };
        self.tell(&done, &project.shown(&kept), moment.as_ref())?;
        let answered = match moment.as_ref().filter(|_| !self.sql.is_empty()) {
            Some(moment) => sql::print(answers, moment, &kept, self.work.format),
            None => Ok(()),
        };
        let run = sweep.run_file(subject.command.clone());
        // A replay is no sweep, so it ends as its seed does.
        let mut summary = Summary::from(Totals::default());
        summary.unchecked = Scope::Nothing;
        summary.add(done);
        self.work.close(&summary, &run, &directory, None)?;
        answered?;

        drop(reference);
        match self.debugger.as_ref().zip(moment) {
            Some((debugger, moment)) => debugger.exec(&runner, moment.number, &kept).map(|never| match never {}),
            None => Ok(summary.worst()),
        }
    }

    fn check_flags(&self) -> Result<(), Failure> {
        if let Some(filter) = &self.trace {
            log::parse(filter).map_err(|err| Failure::usage(format!("--trace: {err}")))?;
        }
        if self.handover && self.until_event().is_some() {
            return Err(Failure::usage("--handover needs a time for --until, such as 5s"));
        }
        if self.seed.is_none() && self.work.profile != Profile::Default {
            return Err(Failure::usage("--profile needs --seed: a plan has its own profile"));
        }
        if self.seed.is_none() && self.allow.is_set() {
            return Err(Failure::usage("--allow slow needs --seed: a plan has its own `allows_slow`"));
        }
        if self.vary && self.what == generate::NAME {
            return Err(Failure::usage(super::fuzz::DRAWS_ITS_OPTIONS));
        }
        self.sql.iter().try_for_each(|query| sql::check(query))
    }

    fn node(&self, plan: &Plan) -> Result<Option<u32>, Failure> {
        let nodes = plan.cluster.nodes;
        match &self.node {
            None => Ok(None),
            Some(Target::Node(node)) if *node <= nodes || self.sql.is_empty() => Ok(Some(*node)),
            Some(other) => {
                Err(Failure::usage(format!("--node: expected a node like n2, from n1 to n{nodes}, found \"{other}\"")))
            }
        }
    }

    /// `--until`, if its event must be known before the run. A run can stop at a time without that.
    fn until_event(&self) -> Option<&Until> {
        self.until.as_ref().filter(|until| until.time().is_none() || !self.sql.is_empty() || self.debugger.is_some())
    }

    fn breakpoint(&self, moment: &Found, reference: &Reference, node: Option<u32>) -> Breakpoint {
        Breakpoint {
            event: moment.number,
            ends_run: reference.continues_after(moment),
            queries: self.sql.clone(),
            node: node.map(u64::from),
            ..Breakpoint::default()
        }
    }

    /// Prints how the run ended.
    fn tell(&self, done: &Done, files: &str, moment: Option<&Found>) -> Result<(), Failure> {
        self.work.format.seed(done)?;
        if self.work.format == Format::Json {
            return Ok(());
        }

        let report = &done.report;
        let outcome = match self.until.as_ref().filter(|_| report.stopped && report.outcome == Outcome::Pass) {
            Some(until) if until.time().is_some() => format!("stopped at {until}, as asked"),
            Some(until) => format!("stopped at \"{until}\", as asked"),
            None => report.outcome.to_string(),
        };
        say(format!(
            "{} with seed {}: {outcome}, {} events in {} of virtual time, fingerprint {}",
            done.scenario,
            done.seed,
            report.events,
            seconds(report.virtual_ms),
            report.fingerprint,
        ));
        report.receipt_lines().iter().for_each(|line| say(format!("  {line}")));

        say(format!("files: {files}"));
        // The screen of a failure names its timeline.
        if report.outcome == Outcome::Pass {
            say(format!("timeline: {files}/{TIMELINE}"));
        }
        if let Some(Found { number, line }) = moment {
            say(format!("event {number}: {line}"));
        }
        Ok(())
    }

    fn subject(&self, project: &Project) -> Result<Subject, Failure> {
        let path = Path::new(&self.what);
        if let Some(seed) = self.seed {
            return self.of_scenario(project, seed);
        }
        if path.is_dir() {
            return self.of_directory(project, path);
        }
        if path.is_file() {
            let plan = Plan::open(path).map_err(Failure::usage)?;
            let beside = path.parent().unwrap_or(Path::new(".")).to_path_buf();
            // A plan that was kept has its inputs beside it.
            let (mut other_build, mut failure) = (Vec::new(), None);
            let (data, source, scenario) =
                match read_repro(&beside).ok().filter(|repro| repro.scenario == plan.scenario) {
                    Some(repro) => {
                        let found = inputs::find(project, &beside, &repro, &plan).map_err(Failure::usage)?;
                        found.changed.iter().for_each(note);
                        other_build = repro.advice(&beside, &project.build());
                        failure = failure_of(&repro);
                        (found.data, repro.source, found.scenario)
                    }
                    None => match scenario_of(project, &plan) {
                        Some((scenario, file)) => {
                            (scenario.directory.clone(), file, Some(scenario).filter(|one| is_of(&plan, one)))
                        }
                        None => (beside, self.what.clone(), None),
                    },
                };
            return Ok(Subject {
                data,
                source,
                command: command(&["replay", &self.what]) + &self.self_test(),
                scenario,
                plan,
                text: None,
                before: None,
                other_build,
                failure,
            });
        }
        // Run directories are printed relative to the project, also in its subfolders.
        if let Ok(directory) = show::directory(project, Some(&self.what)) {
            return self.of_directory(project, &directory);
        }
        match project.select(std::slice::from_ref(&self.what)) {
            Ok(_) => Err(Failure::usage(format!("which seed of {}? Add --seed S", self.what))),
            Err(_) => Err(Failure::usage(format!("there is no directory, plan or scenario {}", self.what))),
        }
    }

    fn of_scenario(&self, project: &Project, seed: u64) -> Result<Subject, Failure> {
        let is_generated = self.what == generate::NAME;
        let (scenario, mut plan) = if is_generated {
            generate::generate(seed, &project.root, self.work.profile).map_err(Failure::harness)?
        } else {
            let scenario = super::cells_of_scenario(project, &self.what, Cells::OfSeeds(&[seed]))?;
            let plan = vary::resolve(&scenario, seed, self.work.profile, self.vary);
            (scenario, plan)
        };
        scenario.of_seed(seed).0.picked_options().iter().for_each(note);
        let name = if is_generated { scenario.name.clone() } else { project.selector(&scenario) };
        if self.allow.is_set() && slow::is_drawn(&plan) {
            slow::allow(&mut plan);
        }
        Ok(Subject {
            text: is_generated.then(|| generate::file_text(seed)),
            data: scenario.directory.clone(),
            source: project.shown(&scenario.directory.join(format!("{}.toml", scenario.name))),
            command: command(&["replay", &name, "--seed", &seed.to_string()])
                + &argument(self.work.profile)
                + vary::argument(&plan)
                + slow::argument(&plan)
                + &self.self_test(),
            plan,
            scenario: Some(scenario),
            before: None,
            other_build: Vec::new(),
            failure: None,
        })
    }

    fn of_directory(&self, project: &Project, path: &Path) -> Result<Subject, Failure> {
        let directory = only_seed(path).map_err(Failure::usage)?;
        let repro = read_repro(&directory).map_err(Failure::usage)?;
        if directory.join(crate::sweep::real::NODES).is_dir() {
            return Err(Failure::usage(format!(
                "a run on real processes cannot be replayed; to try it again: {}",
                repro.command
            )));
        }
        if invariant::has_failed(&repro.report) {
            note(format!(
                "warning: this program lacks the assertion that failed; to repeat its test: {}",
                repro.command
            ));
        }
        let other_build = repro.advice(&directory, &project.build());
        let plan = Plan::open(&directory.join(PLAN));
        let plan = plan.inspect_err(|_| other_build.iter().for_each(note)).map_err(Failure::usage)?;
        let found = inputs::find(project, &directory, &repro, &plan).map_err(Failure::usage)?;
        found.changed.iter().for_each(note);

        let is_generated = plan.origin == Origin::Generated;
        let is_in_project = found.scenario.as_ref().is_some_and(|one| !one.directory.starts_with(absolute(&directory)));
        let is_only_copy = absolute(&project.locate(&repro.source)).starts_with(absolute(&directory));
        if !is_in_project && !is_generated && !is_only_copy {
            note(match found.original.is_none() && project.locate(&repro.source).is_file() {
                true => format!("the data of {} differs from the kept copy: the copy is used", repro.source),
                false => format!("{} is gone or differs from the kept plan: the kept plan is replayed", repro.source),
            });
        }
        let (stored, was_cut_short) = match repro.command.split_once(UNTIL) {
            Some((command, _)) => (command.to_string(), true),
            None => (repro.command.clone(), false),
        };
        // No scenario has mutes or branches. If a scenario was run, they were added to its plan afterwards.
        let was_edited = stored.contains(" --seed ") && !(plan.mutes.is_empty() && plan.branches.is_empty());
        let command = match is_generated || is_in_project && found.original.is_some() {
            true => show::replay(&stored, &repro.scenario, &directory),
            false => command(&["replay", &near(&absolute(&directory))]) + &self.self_test(),
        };
        let is_comparable = !was_cut_short && !was_edited && found.changed.is_empty();
        Ok(Subject {
            failure: failure_of(&repro),
            data: found.data,
            source: repro.source.clone(),
            text: None,
            command,
            scenario: found.scenario,
            plan,
            before: is_comparable.then_some((directory, repro)),
            other_build,
        })
    }

    /// Says where the log is, or what one node said of it; prints it if that is asked for.
    fn tell_log(&self, project: &Project, log: &Path, node: Option<u32>) -> Result<(), Failure> {
        let path = node.map_or_else(|| log.to_path_buf(), |node| node_file(log, &format!("n{node}")));
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                if self.show_log {
                    text.lines().for_each(note);
                }
                note(format!("log: {}, {}", project.shown(&path), counted(text.lines().count() as u64, "line")));
            }
            Err(err) if err.kind() == std::io::ErrorKind::NotFound && node.is_some() => note("the node logged nothing"),
            Err(err) => return Err(Failure::harness(format!("{}: {err}", path.display()))),
        }
        Ok(())
    }

    fn self_test(&self) -> String {
        self.work.self_test.clone().unwrap_or_default().argument()
    }
}

fn interrupted() -> Ended {
    note("interrupted");
    Ok(Outcome::Interrupted)
}

impl Subject {
    /// Checks a run against the snapshots, and against the recorded run if this build made it.
    fn check(&self, report: Report, is_same_build: bool) -> Report {
        let report = match &self.scenario {
            // A run that was cut short has no end to review.
            _ if report.stopped => report,
            Some(scenario) => judge_plan(report, scenario, &self.plan),
            None => judge_alone(report, self.plan.expect.outcome),
        };
        if let Some(recorded) = &self.failure
            && !report.stopped
            && report.signature != *recorded
        {
            let now = if report.signature.is_empty() { "no failure" } else { &report.signature };
            note(format!("warning: the recorded failure did not repeat\n  recorded: {recorded}\n  now: {now}"));
        }
        self.compare(report, is_same_build)
    }

    fn compare(&self, report: Report, is_same_build: bool) -> Report {
        let Some((_, before)) = &self.before else { return report };
        if is_same_build {
            return if report.stopped {
                check_checkpoints(report, &before.report)
            } else {
                compared(report, &before.report)
            };
        }
        let has_same_events = !report.fingerprint.is_empty() && report.fingerprint == before.report.fingerprint;
        if has_same_events && report.signature == before.report.signature {
            note("this build repeats the recorded run exactly");
        } else {
            self.other_build.iter().for_each(note);
        }
        report
    }

    /// That the data is where the plan looks for it.
    fn check_data(&self) -> Result<(), Failure> {
        let store = self.plan.cluster.store.as_ref().map(|store| data_file(&self.data, &store.file));
        if let Some(path) = store.filter(|path| !path.is_file()) {
            let (path, source) = (path.display(), &self.source);
            return Err(Failure::usage(format!("there is no file {path}: the nodes of {source} start from it")));
        }
        let missing = self.plan.loads().into_iter().find(|(_, file)| !data_file(&self.data, file).is_file());
        let Some((line, file)) = missing else { return Ok(()) };
        let message = format!(
            "there is no file {}: the step of {line} of {} loads it; data files are relative to the scenario",
            self.data.join(file).display(),
            self.source,
        );
        Err(Failure::usage(message))
    }
}

/// The signature of a recorded run's failure, if it had one.
fn failure_of(repro: &Repro) -> Option<String> {
    Some(repro.report.signature.clone()).filter(|signature| !signature.is_empty())
}

/// Whether the plan is exactly what the scenario says for its seed.
fn is_of(plan: &Plan, scenario: &Scenario) -> bool {
    vary::resolve_like(scenario, plan) == *plan
}

/// The scenario that a plan was made of, if it is still there, and its file.
fn scenario_of(project: &Project, plan: &Plan) -> Option<(Scenario, String)> {
    let files = project.select(std::slice::from_ref(&plan.scenario)).ok()?;
    let file = files.first()?;
    let scenario = project.read_cells(&[(file, Cells::OfSeeds(&[plan.seed]))], 1).ok()?.pop()?;
    Some((scenario, project.shown(file)))
}
