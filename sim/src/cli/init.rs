//! `sim init`: creates a project from `sim/template`. It never changes a file that exists.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Ended, Failure, check, say};
use crate::outcome::Outcome;
use crate::sweep::project::{Project, absolute};
use crate::text::{called_from, near, quoted};

/// A file of the template: its path in the project, and its content.
type Template = (&'static str, &'static str);

macro_rules! template {
    ($path:literal) => {
        ($path, include_str!(concat!("../../template/", $path)))
    };
}

/// The example scenario. Its files only pass together.
const EXAMPLE: [Template; 4] = [
    template!("scenarios/fill_resumes_after_power_loss.toml"),
    template!("scenarios/data/orders.csv"),
    template!("snapshots/fill_resumes_after_power_loss.snap"),
    template!("snapshots/fill_resumes_after_power_loss.fill.snap"),
];
const WORKFLOW: Template = (".github/workflows/sim.yml", include_str!("../../template/workflow.yml"));
const GITIGNORE: Template = (".gitignore", include_str!("../../template/gitignore"));
const SCHEMA: &str = "scenario.schema.json";

#[derive(Debug, Args)]
pub(super) struct Init {
    /// The project's folder. It may exist, and its files stay as they are.
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
}

impl Init {
    pub(super) fn run(self) -> Ended {
        let root = absolute(&self.folder);
        let schema = check::schema_text()? + "\n";
        let mut files = vec![(SCHEMA, schema.as_str()), WORKFLOW, GITIGNORE];
        let in_the_way = in_the_way_of_the_example(&root);
        if in_the_way.is_none() {
            files.splice(0..0, EXAMPLE);
        }
        let folders = ["scenarios", "snapshots"].map(|folder| root.join(folder));
        for path in
            folders.iter().cloned().chain(files.iter().filter_map(|(name, _)| Some(root.join(name).parent()?.into())))
        {
            check_folder(&path)?;
        }
        let unwritten =
            |path: &Path, err: io::Error| Failure::harness(format!("{} cannot be created: {err}", near(path)));
        for folder in &folders {
            fs::create_dir_all(folder).map_err(|err| unwritten(folder, err))?;
        }
        let mut notes = Vec::new();
        for (name, content) in files {
            let path = root.join(name);
            let is_new = create(&path, content).map_err(|err| unwritten(&path, err))?;
            say(format!("{} {}", if is_new { "created" } else { "kept   " }, near(&path)));
            if is_new && name == WORKFLOW.0 {
                notes.extend(workflow_notes(&root));
            }
        }
        notes.extend(gitignore_note(&root));
        notes.extend(in_the_way.map(|file| {
            format!("the example scenario was left out, because {} exists with other content", near(&file))
        }));
        notes.iter().for_each(|note| say(format!("note: {note}")));
        let next = format!("{} run", called_from(&root));
        match near(&root).as_str() {
            "." => say(format!("\nnext: {next}")),
            folder => say(format!("\nnext: cd {} && {next}", quoted(folder))),
        }
        Ok(Outcome::Pass)
    }
}

/// A file of the user's that has the place of one of the example's, or the name of its scenario.
fn in_the_way_of_the_example(root: &Path) -> Option<PathBuf> {
    let differs = |(name, content): Template| {
        let path = root.join(name);
        let is_same = fs::read_to_string(&path).is_ok_and(|own| own.lines().eq(content.lines()));
        (path.symlink_metadata().is_ok() && !is_same).then_some(path)
    };
    let scenario = root.join(EXAMPLE[0].0);
    let mut listed = Project { root: root.to_path_buf() }.files().unwrap_or_default().into_iter();
    let namesake = listed.find(|file| file.file_name() == scenario.file_name() && *file != scenario);
    EXAMPLE.into_iter().find_map(differs).or(namesake)
}

/// Refuses a folder that cannot be created because a file has its place.
fn check_folder(folder: &Path) -> Result<(), Failure> {
    match folder.ancestors().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) if !path.is_dir() => Err(Failure::usage(format!("{} exists and is not a folder", near(path)))),
        _ => Ok(()),
    }
}

/// Writes a file unless it exists. Returns whether it did.
fn create(path: &Path, content: &str) -> io::Result<bool> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    match File::create_new(path) {
        // Half a file would count as the user's at the next attempt.
        Ok(mut file) => file.write_all(content.as_bytes()).map(|()| true).inspect_err(|_| drop(fs::remove_file(path))),
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(err) => Err(err),
    }
}

fn workflow_notes(root: &Path) -> Vec<String> {
    let mut notes = vec!["on GitHub, set the repository variable SEEDBED_GIT to the git URL of Seedbed".to_string()];
    if let Some(top) = root.ancestors().find(|folder| folder.join(".git").exists()).filter(|top| *top != root) {
        let (workflows, below) = (top.join(".github/workflows"), root.strip_prefix(top).unwrap_or(root));
        notes.push(format!(
            "GitHub reads workflows only in {}: move sim.yml there, and set its working-directory to {}",
            near(&workflows),
            below.display()
        ));
    }
    notes
}

/// What the user's own `.gitignore` lacks.
fn gitignore_note(root: &Path) -> Option<String> {
    let path = root.join(GITIGNORE.0);
    let own = fs::read_to_string(&path).unwrap_or_default();
    let has = |line: &str| own.lines().any(|own| own.trim().trim_matches('/') == line.trim_matches('/'));
    let lacking: Vec<&str> = GITIGNORE.1.lines().filter(|line| !has(line)).collect();
    (!lacking.is_empty()).then(|| format!("add to {}: {}", near(&path), lacking.join(" and ")))
}
