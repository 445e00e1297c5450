//! `sim replay`

mod bisect;

use std::path::{Path, PathBuf};

use clap::Args;

use super::{Ended, Failure, Format, Work, note, project_for, say, show, stop_on_signals};
use crate::fuzz;
use crate::outcome::Outcome;
use crate::plan::{self, Plan};
use crate::report::directory::{LOG, PLAN, Repro, RunFile, only_seed, read_repro, write};
use crate::report::summary::{Done, Summary};
use crate::report::text::{counted, seconds};
use crate::run::log;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::folders::data_file;
use crate::scenario::period::Period;
use crate::scenario::target::Target;
use crate::sweep::batch::{Recording, argument, compared};
use crate::sweep::judge::{judge_alone, judge_own};
use crate::sweep::log::node_file;
use crate::sweep::project::Project;
use crate::text::{command, quoted};

#[derive(Debug, Args)]
pub(super) struct Replay {
    /// A run directory, a plan (a TOML file), or a scenario with --seed. `fuzz` and `swarm` are the generated ones.
    what: String,
    /// The seed of a scenario.
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(..crate::sweep::seeds::END))]
    seed: Option<u64>,
    /// Stop at this virtual time. The events are an exact prefix of the whole run. A run that ends earlier is checked as usual.
    #[arg(long, value_name = "TIME")]
    until: Option<Period>,
    /// Use another schedule of tasks, the N-th. Results and stories must stay the same.
    #[arg(long, value_name = "N")]
    stir: Option<u64>,
    /// Keep a log of the run and one of each node: a level, or a filter like `engine=debug,openraft=info`.
    #[arg(long, value_name = "LEVEL")]
    trace: Option<String>,
    /// Show the log of this node only, such as n2.
    #[arg(long, value_name = "nN", requires = "trace")]
    node: Option<Target>,
    /// Also print the log on the standard error. It is long.
    #[arg(long, requires = "trace")]
    show_log: bool,
    /// Keep the files of each node, as they are at the end, in `disks` of the run directory.
    #[arg(long)]
    disks: bool,
    /// List the points at which a [[branch]] of the plan can inject a fault, in `points` of the run directory.
    #[arg(long)]
    points: bool,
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
    /// What it was before.
    before: Option<Repro>,
}

impl Replay {
    pub(super) fn run(self) -> Ended {
        let project = project_for(std::slice::from_ref(&self.what))?;
        let node = match &self.node {
            None => None,
            Some(Target::Node(node)) => Some(*node),
            Some(other) => return Err(Failure::usage(format!("--node: expected a node like n2, found \"{other}\""))),
        };
        if let Some(filter) = &self.trace {
            log::parse(filter).map_err(|err| Failure::usage(format!("--trace: {err}")))?;
        }
        if self.seed.is_none() && self.work.profile != Profile::Default {
            return Err(Failure::usage("--profile needs --seed: a plan has its own profile"));
        }
        let mut subject = self.subject(&project)?;
        subject.check_data()?;
        if let Some(stir) = self.stir {
            subject.plan.stir = stir;
            subject.command.push_str(&format!(" --stir {stir}"));
            // It is another run than the one that was kept.
            subject.before = None;
        }
        if let Some(until) = self.until {
            subject.command.push_str(&format!("{UNTIL}{}", quoted(&until.to_string())));
        }
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = self.work.sweep(&project, &[], &directory)?;
        let run = RunFile {
            v: 1,
            command: subject.command.clone(),
            build: sweep.build.clone(),
            commit: sweep.commit.clone(),
            interrupted: false,
            summary: None,
        };
        let kept = directory.seed(&subject.plan.scenario, subject.plan.seed).map_err(Failure::harness)?;
        if let Some(text) = &subject.text {
            let file = kept.join(format!("{}.toml", subject.plan.scenario));
            write(&file, text).map_err(Failure::harness)?;
            subject.source = project.shown(&file);
        }
        let recording =
            Recording { directory: Some(&kept), trace: self.trace.clone(), until: self.until, disks: self.disks };
        let plan = Plan { list_points: self.points || subject.plan.list_points, ..subject.plan.clone() };
        let lists_points = plan.list_points;
        let mut report = sweep.run_plan(plan, &subject.data, &recording, &stop);
        if report.outcome == Outcome::Interrupted {
            note("interrupted");
            return Ok(Outcome::Interrupted);
        }
        if lists_points {
            let lines: Vec<String> = report.points.drain(..).map(|point| format!("{point}\n")).collect();
            write(&kept.join(POINTS), &lines.concat()).map_err(Failure::harness)?;
            note(format!("points: {}, {}", project.shown(&kept.join(POINTS)), counted(lines.len() as u64, "line")));
        }
        let mut report = match &subject.scenario {
            // A run that was cut short has no end to review.
            _ if report.stopped => report,
            Some(scenario) => judge_own(report, scenario, subject.plan.seed, subject.plan.profile),
            None => judge_alone(report, subject.plan.expect.outcome),
        };
        if let Some(before) = &subject.before {
            let differences = before.other_build(&sweep.build);
            if !differences.is_empty() {
                note("warning: this seed was recorded by another build, so its schedule and fingerprint may differ");
                differences.iter().for_each(|difference| note(format!("  {difference}")));
            } else if !report.stopped {
                report = compared(report, &before.report);
            }
        }
        sweep.write(&kept, &subject.source, &subject.command, &subject.plan, &report).map_err(Failure::harness)?;
        if self.trace.is_some() && self.work.format != Format::Json {
            self.tell_log(&project, &kept.join(LOG), node)?;
        }
        let done = Done {
            scenario: subject.plan.scenario.clone(),
            file: subject.source.clone(),
            seed: subject.plan.seed,
            cell: subject.plan.cell.clone(),
            report,
            directory: Some(PathBuf::from(project.shown(&kept))),
            replay: subject.command.clone(),
        };
        let format = self.work.format;
        format.seed(&done)?;
        if format != Format::Json {
            let report = &done.report;
            let outcome = match self.until {
                Some(until) if report.stopped && report.outcome == Outcome::Pass => {
                    format!("stopped at {until}, as asked")
                }
                _ => report.outcome.to_string(),
            };
            say(format!(
                "{} with seed {}: {outcome}, {} events in {} of virtual time, fingerprint {}",
                done.scenario,
                done.seed,
                report.events,
                seconds(report.virtual_ms),
                report.fingerprint,
            ));
            say(format!("files: {}", project.shown(&kept)));
        }
        let mut summary = Summary::default();
        summary.add(done);
        self.work.close(&summary, &run, &directory, None)?;
        Ok(summary.worst())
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
            let plan = plan::read(path).map_err(Failure::usage)?;
            let beside = path.parent().unwrap_or(Path::new(".")).to_path_buf();
            // A plan that was kept has the scenario's place beside it.
            let kept =
                read_repro(&beside).ok().filter(|repro| repro.scenario == plan.scenario).map(|repro| repro.source);
            let scenario = scenario_of(project, &plan, kept.as_deref());
            let beside =
                kept.and_then(|source| Some(project.locate(&source).parent()?.to_path_buf())).unwrap_or(beside);
            return Ok(Subject {
                data: scenario.as_ref().map_or(beside, |(scenario, _)| scenario.directory.clone()),
                source: scenario.as_ref().map_or(self.what.clone(), |(_, file)| file.clone()),
                command: command(&["replay", &self.what]) + &self.self_test(),
                scenario: scenario.map(|(scenario, _)| scenario).filter(|one| is_of(&plan, one)),
                plan,
                text: None,
                before: None,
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
        let generator = fuzz::Generator::named(&self.what);
        let scenario = match generator {
            Some(generator) => generator.scenario(seed, &project.root).map_err(Failure::harness)?,
            None => super::scenario(project, &self.what)?,
        };
        let name = if generator.is_some() { scenario.name.clone() } else { project.argument(&scenario) };
        Ok(Subject {
            plan: Plan::resolve_as(&scenario, seed, self.work.profile),
            text: generator.map(|generator| generator.text(seed)),
            data: scenario.directory.clone(),
            source: project.shown(&scenario.directory.join(format!("{}.toml", scenario.name))),
            command: command(&["replay", &name, "--seed", &seed.to_string()])
                + &argument(self.work.profile)
                + &self.self_test(),
            scenario: Some(scenario),
            before: None,
        })
    }

    fn of_directory(&self, project: &Project, path: &Path) -> Result<Subject, Failure> {
        let directory = only_seed(path).map_err(Failure::usage)?;
        let repro = read_repro(&directory).map_err(Failure::usage)?;
        let plan = plan::read(&directory.join(PLAN)).map_err(Failure::usage)?;
        let scenario = scenario_of(project, &plan, Some(&repro.source)).map(|(scenario, _)| scenario);
        let source = project.locate(&repro.source);
        let data = source.parent().unwrap_or(&project.root).to_path_buf();
        let same = scenario.filter(|one| is_of(&plan, one));
        if same.is_none() && fuzz::Generator::named(&plan.scenario).is_none() {
            note(format!("{} is gone or differs from the kept plan: the kept plan is replayed", repro.source));
        }
        let (command, was_cut_short) = match repro.command.split_once(UNTIL) {
            Some((command, _)) => (command.to_string(), true),
            None => (repro.command.clone(), false),
        };
        // No scenario has mutes or branches. If a scenario was run, they were added to its plan afterwards.
        let was_edited = command.contains(" --seed ") && !(plan.mutes.is_empty() && plan.branches.is_empty());
        Ok(Subject {
            data,
            source: repro.source.clone(),
            text: None,
            command: show::replay(&command, &repro.scenario, &directory),
            scenario: same,
            plan,
            before: (!was_cut_short && !was_edited).then_some(repro),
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

impl Subject {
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
            "there is no file {}: the step of line {line} of {} loads it; data files are relative to the scenario",
            self.data.join(file).display(),
            self.source,
        );
        Err(Failure::usage(message))
    }
}

/// Whether the plan is exactly what the scenario says for its seed.
fn is_of(plan: &Plan, scenario: &Scenario) -> bool {
    Plan::resolve_as(scenario, plan.seed, plan.profile) == *plan
}

/// The scenario that a plan was made of, if it is still there, and its file.
fn scenario_of(project: &Project, plan: &Plan, source: Option<&str>) -> Option<(Scenario, String)> {
    let named = match source {
        Some(source) => project.locate(source).display().to_string(),
        None => plan.scenario.clone(),
    };
    let files = project.select(&[named]).ok()?;
    let scenario = project.read(&files).ok()?.pop()?;
    let file = project.shown(files.first()?);
    Some((scenario, file))
}
