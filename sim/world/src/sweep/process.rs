//! Starts, awaits and kills a worker process. Each worker leads its own process group.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// The last bytes of the standard error, which are searched for the cause of a crash.
const TAIL_BYTES: usize = 64 << 10;

/// Starts a worker with pipes for its standard input and output.
pub fn start(command: &mut Command, stderr: Stdio) -> Result<Child, String> {
    // Ctrl-C goes to the runner alone.
    let started = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr).spawn();
    started.map_err(|err| format!("{} cannot be started: {err}", command.get_program().display()))
}

/// Polls for the worker's exit at each `interval`. Kills it and returns none once `must_die` is true.
pub fn wait_or_kill(
    child: &mut Child,
    interval: Duration,
    must_die: impl Fn() -> bool,
) -> io::Result<Option<ExitStatus>> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if must_die() {
            kill(child);
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(interval);
    }
}

/// Kills the worker's process group.
pub fn kill(child: &Child) {
    signal(child, Signal::SIGKILL);
}

/// Sends a signal to the process group of a worker.
pub fn signal(child: &Child, signal: Signal) {
    if let Ok(pid) = i32::try_from(child.id()) {
        // It may be dead already.
        let _ = killpg(Pid::from_raw(pid), signal);
    }
}

/// Has the kernel kill this process when its parent ends. Without Linux, a worker ends with its seed.
pub fn die_with_parent() -> nix::Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    Ok(())
}

/// Passes the pipe's bytes to `copy`, and returns the last 64 KiB. It drains the pipe, so the worker never blocks.
pub fn tail_of(mut pipe: impl Read, mut copy: impl FnMut(&[u8])) -> String {
    let mut tail = VecDeque::new();
    let mut piece = [0; 8192];
    loop {
        let read = match pipe.read(&mut piece) {
            Ok(0) | Err(_) => break,
            Ok(read) => read,
        };
        copy(&piece[..read]);
        tail.extend(&piece[..read]);
        let excess = tail.len().saturating_sub(TAIL_BYTES);
        tail.drain(..excess);
    }
    String::from_utf8_lossy(&tail.into_iter().collect::<Vec<u8>>()).into_owned()
}
