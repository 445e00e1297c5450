//! The commands of `seedbed` as a user runs them, against real processes on loopback.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it starts the server and looks at it from outside"
)]

mod access;
mod backup;
mod damage;
mod defaults;
#[cfg(target_os = "linux")]
mod full_disks;
mod http;
mod ingest;
mod limits;
mod postgres;
mod sql;
mod start;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const PROGRAM: &str = env!("CARGO_BIN_EXE_seedbed");

/// What a command printed, and how it ended.
#[derive(Debug)]
struct Ran {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Ran {
    /// Its standard output, after a success.
    #[track_caller]
    fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.out
    }

    /// Checks that it failed, with each of `parts` in its standard error.
    #[track_caller]
    fn fails(self, parts: &[&str]) -> Ran {
        assert!(self.code == Some(1) && parts.iter().all(|part| self.err.contains(part)), "{parts:?}: {self:?}");
        self
    }
}

/// A working directory, and the server that runs in it.
struct Local {
    home: tempfile::TempDir,
    server: Option<Child>,
    /// Its commands get `SEEDBED_INSECURE=1`.
    is_insecure: bool,
}

impl Drop for Local {
    fn drop(&mut self) {
        self.kill();
        show_after_failure(&self.path("server.err"));
    }
}

impl Local {
    fn new() -> Local {
        Local { home: tempfile::tempdir().unwrap(), server: None, is_insecure: true }
    }

    /// Its commands have the defaults that a user gets.
    fn secure() -> Local {
        Local { home: tempfile::tempdir().unwrap(), server: None, is_insecure: false }
    }

    /// A running cluster in the default folder.
    fn started(nodes: usize) -> Local {
        let mut local = Local::new();
        local.start(&["--nodes", &nodes.to_string(), "--port", "0"]);
        local
    }

    /// Runs `seedbed start`, and returns what it prints when it is ready.
    fn start(&mut self, arguments: &[&str]) -> String {
        self.spawn(&[&["start"], arguments].concat());
        until("the cluster is ready", || {
            assert!(self.server.as_mut().unwrap().try_wait().unwrap().is_none(), "{}", self.read("server.err"));
            Some(self.read("server.out")).filter(|banner| banner.contains("seedbed sql"))
        })
    }

    /// Its output goes to `server.out` and `server.err`.
    fn spawn(&mut self, arguments: &[&str]) {
        let [out, err] = ["server.out", "server.err"].map(|name| File::create(self.path(name)).unwrap());
        self.server = Some(self.command(PROGRAM).args(arguments).stdout(out).stderr(err).spawn().unwrap());
    }

    /// The server has logged nothing, except that the default build notes its hash seeds.
    fn assert_quiet_server(&self) {
        let log = self.read("server.err");
        assert!(log.lines().all(|line| line.starts_with("seedbed: this build has fixed hash seeds")), "{log}");
        assert_eq!(!log.is_empty(), cfg!(madsim), "{log}");
    }

    /// SIGTERM. Returns the exit code.
    fn stop(&mut self) -> Option<i32> {
        let mut server = self.server.take().unwrap();
        signal(Signal::SIGTERM, server.id());
        server.wait().unwrap().code()
    }

    fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }

    fn kill_node(&self, node: usize) {
        signal(Signal::SIGKILL, self.read(format!("seedbed-data/node{node}.pid")).trim().parse().unwrap());
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.home.path()).env_remove("SEEDBED_CONFIG").env_remove("SEEDBED_NULL");
        command.env_remove("RUST_LOG").env_remove("SEEDBED_INSECURE");
        command.envs(self.is_insecure.then_some(("SEEDBED_INSECURE", "1")));
        command
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        self.run_with_input(arguments, b"")
    }

    fn run_with_input(&self, arguments: &[&str], input: &[u8]) -> Ran {
        let mut command = self.command(PROGRAM);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let output = child.wait_with_output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Ran { code: output.status.code(), out, err }
    }

    /// The results of a script, as CSV.
    #[track_caller]
    fn csv(&self, script: &str) -> String {
        self.run_with_input(&["sql", "--format", "csv"], script.as_bytes()).ok()
    }

    /// Where `node` listens. `section` is `postgres`, `http` or `nodes`.
    fn addr(&self, section: &str, node: usize) -> String {
        let config: toml::Table = self.read(format!("seedbed-data/node{node}.toml")).parse().unwrap();
        let key = if section == "nodes" { node.to_string() } else { "listen".into() };
        config[section][key.as_str()].as_str().unwrap().to_owned()
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: impl AsRef<Path>) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    /// Writes the file `to`: that of `from` with one replacement.
    #[track_caller]
    fn edit(&self, from: &str, to: &str, old: &str, new: &str) {
        let text = self.read(from);
        assert!(text.contains(old), "{text}");
        self.write(to, text.replace(old, new));
    }
}

/// Adds a server's log to the output of a test that is failing.
#[expect(clippy::print_stderr, reason = "the harness prints it with the test's failure")]
pub fn show_after_failure(log: &Path) {
    if std::thread::panicking()
        && let Ok(text) = fs::read(log)
    {
        eprintln!("---- {}\n{}", log.display(), String::from_utf8_lossy(&text));
    }
}

pub fn signal(signal: Signal, process: u32) {
    kill(Pid::from_raw(process.try_into().unwrap()), signal).unwrap();
}

/// Elections and reconnections take real time; a minute is far beyond any of them.
#[track_caller]
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "not within a minute: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
