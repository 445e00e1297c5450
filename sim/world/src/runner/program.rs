//! The commands that reach the same call of `check` again.

use std::env;
use std::fmt::Display;
use std::path::PathBuf;
use std::process::Command;

use super::REPLAY;

#[derive(Debug)]
pub(super) struct Program {
    path: PathBuf,
    /// The name of the test. `None` if `main` has called `check`.
    test: Option<String>,
}

impl Program {
    /// `entry` is the function that the test has called.
    pub fn current(entry: &str) -> Result<Program, String> {
        let path = env::current_exe().map_err(|err| format!("the test program cannot be found: {err}"))?;
        // libtest names a thread after its test.
        match std::thread::current().name() {
            None => Err(format!("call `{entry}` on the test's own thread, outside any simulation")),
            Some("main") => Ok(Program { path, test: None }),
            Some(test) => Ok(Program { path, test: Some(test.to_string()) }),
        }
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        match &self.test {
            Some(test) => command.args([test, "--exact", "--include-ignored", "--nocapture"]),
            None => command.args(env::args_os().skip(1)),
        };
        command
    }

    /// The line for a shell that replays `recipe`.
    pub fn replay(&self, recipe: &dyn Display) -> String {
        let start = self.through_cargo().unwrap_or_else(|| quoted(&self.path.to_string_lossy()));
        let mut words = vec![format!("{REPLAY}={recipe}"), start];
        words.extend(self.command().get_args().map(|word| quoted(&word.to_string_lossy())));
        words.join(" ")
    }

    /// The command that builds and starts this program. Cargo does not tell a program its features.
    fn through_cargo(&self) -> Option<String> {
        let package = env::var("CARGO_PKG_NAME").ok()?;
        // A test program is in `PROFILE/build/PACKAGE/HASH/out`, and an example in `PROFILE/examples`.
        let (depth, kind) = if self.test.is_some() { (4, "build") } else { (1, "examples") };
        let folder = self.path.ancestors().nth(depth).filter(|folder| folder.ends_with(kind));
        let file = self.path.file_name()?.to_str()?;

        // A test program is named after its target and a hash.
        let (verb, name) = if self.test.is_some() { ("test", file.rsplit_once('-')?.0) } else { ("run", file) };
        let sources = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
        let is_in = |kind: &str| {
            let source = sources.join(kind).join(name);
            source.with_extension("rs").exists() || source.join("main.rs").exists()
        };
        let target = if self.test.is_none() {
            folder.map(|_| format!(" --example {name}"))?
        } else if is_in("tests") {
            format!(" --test {name}")
        } else if is_in("examples") {
            format!(" --example {name}")
        } else {
            " --tests".to_string()
        };

        let flags = build_variables();
        let profile = match folder.and_then(|folder| folder.parent()?.file_name()?.to_str()) {
            None | Some("debug") => String::new(),
            Some("release") => " --release".to_string(),
            Some(custom) => format!(" --profile {}", quoted(custom)),
        };
        Some(format!("{flags}cargo {verb}{profile} -p {package}{target} --"))
    }
}

/// The variables without which Cargo would build another program, each followed by a space.
fn build_variables() -> String {
    let mut words = Vec::new();
    for (name, value) in env::vars_os() {
        let name = name.to_string_lossy();
        if name == "RUSTFLAGS" || name.starts_with("CARGO_PROFILE_") {
            words.push(format!("{name}={} ", quoted(&value.to_string_lossy())));
        }
    }
    words.sort();
    words.concat()
}

fn quoted(word: &str) -> String {
    shlex::try_quote(word).expect("arguments and variables have no NUL").into_owned()
}
