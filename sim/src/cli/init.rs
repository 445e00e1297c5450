//! `sim init`: creates a project from `sim/template`. It never changes a file that exists.

mod workflow;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use self::workflow::GithubFile;
use super::{Ended, Failure, check, say};
use crate::outcome::Outcome;
use crate::report::program::remote::public_url;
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
const GITIGNORE: Template = (".gitignore", include_str!("../../template/gitignore"));
const SCHEMA: &str = "scenario.schema.json";

#[derive(Debug, Args)]
pub(super) struct Init {
    /// The project's folder. It may exist, and its files stay as they are.
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    /// The git URL that the workflows install Seedbed from [default: the one that this program was built from].
    #[arg(long, value_name = "URL")]
    git: Option<String>,
}

impl Init {
    pub(super) fn run(self) -> Ended {
        let root = absolute(&self.folder);
        let schema = check::schema_text()? + "\n";
        let url = self.git.as_deref().map(git_url).transpose().map_err(Failure::usage)?;
        let github = GithubFile::all(&root, url.as_deref()).map_err(Failure::usage)?;
        let mut files = vec![(SCHEMA, schema.as_str()), GITIGNORE];
        let in_the_way = in_the_way_of_the_example(&root);
        if in_the_way.is_none() {
            files.splice(0..0, EXAMPLE);
        }
        let mut files: Vec<_> = files.into_iter().map(|(name, content)| (root.join(name), content)).collect();
        files.extend(github.iter().map(|file| (file.path.clone(), file.text.as_str())));

        let folders = ["scenarios", "snapshots"].map(|folder| root.join(folder));
        for path in folders.iter().cloned().chain(files.iter().filter_map(|(path, _)| Some(path.parent()?.into()))) {
            check_folder(&path)?;
        }
        let unwritten =
            |path: &Path, err: io::Error| Failure::harness(format!("{} cannot be created: {err}", near(path)));
        for folder in &folders {
            fs::create_dir_all(folder).map_err(|err| unwritten(folder, err))?;
        }

        let mut notes: Vec<String> = Vec::new();
        for (path, content) in files {
            let is_new = create(&path, content).map_err(|err| unwritten(&path, err))?;
            say(format!("{} {}", if is_new { "created" } else { "kept   " }, near(&path)));
            if is_new && let Some(file) = github.iter().find(|file| file.path == path) {
                notes.extend_from_slice(&file.notes);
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

/// The error does not repeat the text, which may hold a password.
fn git_url(text: &str) -> Result<String, &'static str> {
    public_url(text).ok_or("--git: expected a URL that GitHub's runners can reach, like https://HOST/OWNER/NAME")
}

/// What the user's own `.gitignore` lacks.
fn gitignore_note(root: &Path) -> Option<String> {
    let path = root.join(GITIGNORE.0);
    let own = fs::read_to_string(&path).unwrap_or_default();
    let has = |line: &str| own.lines().any(|own| own.trim().trim_matches('/') == line.trim_matches('/'));
    let lacking: Vec<&str> = GITIGNORE.1.lines().filter(|line| !has(line)).collect();
    (!lacking.is_empty()).then(|| format!("add to {}: {}", near(&path), lacking.join(" and ")))
}
