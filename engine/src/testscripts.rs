//! Runs golden scripts: `testscripts/FOLDER/*`.

use std::error::Error;
use std::path::PathBuf;

use goldenscript::{Command, Context, Runner};

/// Runs every script of the folder, each with a runner of its own.
pub(crate) fn run_all<R: Runner + Default>(folder: &str) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(folder);
    let mut scripts: Vec<PathBuf> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    for script in scripts {
        if let Err(err) = goldenscript::run(&mut R::default(), &script) {
            panic!("{}: {err}", script.display());
        }
    }
}

/// Runs a script whose commands are async. A [`Runner`] cannot await, so a first pass collects the commands, the caller
/// runs them, and a second pass compares their outputs with the script.
pub(crate) struct Replay<C> {
    script: PathBuf,
    /// Each command with its prefix.
    pub commands: Vec<(C, Option<String>)>,
    outputs: Option<std::vec::IntoIter<String>>,
}

impl<C: Clone + for<'a> TryFrom<&'a Command, Error = Box<dyn Error>>> Replay<C> {
    #[expect(clippy::disallowed_methods, reason = "a test reads its script")]
    pub(crate) fn read(script: impl Into<PathBuf>) -> Replay<C> {
        let mut replay = Replay { script: script.into(), commands: Vec::new(), outputs: None };
        let text = std::fs::read_to_string(&replay.script).unwrap();
        goldenscript::generate(&mut replay, &text).unwrap();
        replay
    }

    /// Panics unless the script expects these outputs, one for each command.
    pub(crate) fn check(mut self, outputs: Vec<String>) {
        self.outputs = Some(outputs.into_iter());
        let script = self.script.clone();
        goldenscript::run(&mut self, script).unwrap();
    }
}

impl<C: Clone + for<'a> TryFrom<&'a Command, Error = Box<dyn Error>>> Runner for Replay<C> {
    type Command = C;

    fn run(&mut self, command: &C, context: &Context) -> Result<String, Box<dyn Error>> {
        let Some(outputs) = &mut self.outputs else {
            self.commands.push((command.clone(), context.prefix.clone()));
            return Ok(String::new());
        };
        Ok(outputs.next().ok_or("more commands than in the first pass")?)
    }
}
