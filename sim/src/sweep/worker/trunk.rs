//! A worker that is a [trunk](crate::run::fork).
//!
//! Its standard input has the line [`HEADER`], the job, and then a line for each [`Fork`], in the order of their places.
//! One fork runs at a time. It writes its report, and the trunk then writes its [`TOTAL_CPU_MS`]. The trunk sends no
//! report of its own. It exits at the end of its input or of its run.
//!
//! A fork has only the simulation's thread. So that thread sends the report, and the runner watches the time.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use nix::errno::Errno;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, getpid, getppid};

use super::{die_with_parent, keep_panic, send_report, simulation_thread};
use crate::plan::At;
use crate::run::Requests;
use crate::run::fork::{Fork, Resume, Trunk};
use crate::run::live::Live;
use crate::run::message::Message;
use crate::sweep::Work;
use crate::sweep::process::{cpu_ms, cpu_ms_of_children};

/// The first line of a trunk's input.
pub(crate) const HEADER: &str = "trunk\n";

struct Server {
    /// The trunk's process.
    pid: Pid,
    messages: File,
    /// The fork whose place the run is approaching.
    waiting: Mutex<Option<Fork>>,
}

/// Runs `work` as a trunk.
pub(super) fn serve(work: Work, messages: File) -> Result<(), String> {
    let first = next_fork().ok_or("the first fork cannot be read")?;
    let at = first.at;
    let server = Arc::new(Server { pid: getpid(), messages, waiting: Mutex::new(Some(first)) });
    let paused = server.clone();
    let trunk = Trunk { first: at, pause: Arc::new(move |at| paused.pause(at)) };
    let live = Arc::new(Live::new(None).with_trunk(trunk));
    // A backtrace is expensive, and the runner discards the standard error.
    std::panic::set_hook(Box::new(|info| drop(keep_panic(info))));

    // Only the simulation's thread receives SIGTERM, so that it can defer the signal.
    defer_termination(true);
    let thread = simulation_thread().spawn(move || {
        defer_termination(false);
        let report = catch_unwind(AssertUnwindSafe(|| work.run(Requests::default(), &live))).ok();
        if getpid() == server.pid {
            return server.send_total();
        }
        let sent = send_report(report, &live, &server.messages);
        std::process::exit(i32::from(sent.is_err()));
    });
    let thread = thread.map_err(|err| format!("the simulation's thread cannot be started: {err}"))?;
    thread.join().map_err(|_| "the trunk panicked".to_string())
}

impl Server {
    /// Runs the forks of this place. It must neither draw nor create a hash map, which would change the run.
    fn pause(&self, at: At) -> Resume {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(fork) = waiting.take().or_else(next_fork) {
            if fork.at != at {
                return Resume::Until(waiting.insert(fork).at);
            }

            // The runner stops both processes with SIGTERM. The trunk dies last, so that it reaps the fork.
            defer_termination(true);
            let is_fork = self.fork_and_wait();
            defer_termination(false);
            if is_fork {
                return Resume::As(fork);
            }
            self.send_total();
        }
        // Destructors of thread-locals must not run in the middle of a task.
        signal_hook::low_level::exit(0)
    }

    /// Returns true in the copy. Returns false in the trunk, once the copy has ended or could not be made.
    fn fork_and_wait(&self) -> bool {
        // SAFETY: The only other thread is joining this one. It holds no lock and changes no memory that the copy uses.
        #[expect(unsafe_code, reason = "fork has no safe interface")]
        let forked = unsafe { nix::unistd::fork() };
        match forked {
            Ok(ForkResult::Child) => {
                // The trunk may have died before the death signal was set.
                if die_with_parent().is_err() || getppid() != self.pid {
                    signal_hook::low_level::exit(1);
                }
                true
            }
            Ok(ForkResult::Parent { child }) => {
                while waitpid(child, None) == Err(Errno::EINTR) {}
                false
            }
            Err(_) => false,
        }
    }

    fn send_total(&self) {
        let own_ms = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| cpu_ms(&usage));
        // If the runner is gone, the input has ended too.
        let _ = Message::TotalCpuMs(own_ms + cpu_ms_of_children()).write(&mut &self.messages);
    }
}

fn next_fork() -> Option<Fork> {
    let mut line = String::new();
    io::stdin().read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

/// Blocks or unblocks SIGTERM on this thread.
fn defer_termination(defers: bool) {
    let signals = SigSet::from(Signal::SIGTERM);
    // These calls fail only for an invalid argument.
    let _ = if defers { signals.thread_block() } else { signals.thread_unblock() };
}
