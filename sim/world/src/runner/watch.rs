//! Answers the system calls of a run. It seeds the kernel's random bytes, serves the real folders, and records escapes.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::case::Case;
use super::escape::Escape;
use crate::draw::Draws;
use crate::kernel::request::{Request, Target};
use crate::kernel::seccomp::{self, When};
use crate::kernel::{Answer, Call, threads};
use crate::sweep::escapes;

/// The most bytes that one `getrandom` returns, as its manual page allows.
const RANDOM_BYTES_MAX: u64 = (32 << 20) - 1;

/// Takes over the calls on the files in a run's temporary folder.
pub(crate) trait FileHandler: Any + Debug + Send + Sync + RefUnwindSafe {
    /// `None` if the call concerns none of its files.
    fn answer(&self, case: &Case, call: &Call, request: &Request) -> Option<Answer>;
}

/// What a watched run offers to a test on real files.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The run's temporary folder, which may not exist yet.
    pub scratch: PathBuf,
    /// Whether a thread other than the test's and the main one has started before the filter.
    pub has_older_thread: bool,
    pub handler: OnceLock<Arc<dyn FileHandler>>,
}

struct Watch {
    case: Case,
    escapes: Sender<Escape>,
    test_thread: libc::pid_t,
    /// The test's thread has its own stream, so the timing of other threads does not change its bytes.
    test_random: ChaCha8Rng,
    other_random: ChaCha8Rng,
}

/// Watches this thread and the threads that it starts. Returns their escapes.
pub(super) fn start(case: &Case, scratch: &Path) -> io::Result<Receiver<Escape>> {
    // Without this folder, the listener could not tell which file a sync is for.
    let test_thread = nix::unistd::gettid().as_raw();
    std::fs::metadata(format!("/proc/self/task/{test_thread}/fd"))?;

    let own_threads = if test_thread == nix::unistd::getpid().as_raw() { 1 } else { 2 };
    let has_older_thread = threads().len() > own_threads;
    let watched = Watched { scratch: scratch.into(), has_older_thread, handler: OnceLock::new() };

    let (escapes, found) = channel();
    let draws = Draws::new(case.schedule());
    let mut watch = Watch {
        case: case.clone(),
        escapes,
        test_thread,
        test_random: draws.rng("getrandom/test"),
        other_random: draws.rng("getrandom/others"),
    };

    let own = [libc::SYS_getrandom, libc::SYS_bind, libc::SYS_connect].map(|number| (number, When::Always));
    seccomp::listen(seccomp::filter(Request::rules().chain(own)), move |call| watch.answer(call))?;
    case.watched().set(watched).expect("a run is watched once");
    Ok(found)
}

impl Watch {
    fn answer(&mut self, call: &Call) -> Answer {
        let request = Request::of(call);
        let handler = self.case.watched().get().and_then(|watched| watched.handler.get());
        if let Some(answer) = request.as_ref().and_then(|request| handler?.answer(&self.case, call, request)) {
            return answer;
        }

        match (call.number(), request) {
            _ if call.is_from_child() => {}
            (libc::SYS_getrandom, _) => return self.draw(call),
            (libc::SYS_bind | libc::SYS_connect, _) => self.escape(call, None),
            (_, Some(Request::Open { target: Target::Path { position, .. }, flags }))
                if flags & (libc::O_WRONLY | libc::O_RDWR) != 0 =>
            {
                self.escape(call, call.path(position));
            }
            _ => {}
        }
        Answer::Continue
    }

    fn draw(&mut self, call: &Call) -> Answer {
        let random = if call.thread() == self.test_thread { &mut self.test_random } else { &mut self.other_random };
        let mut bytes = vec![0; call.argument(1).min(RANDOM_BYTES_MAX) as usize];
        random.fill_bytes(&mut bytes);
        match call.fill(0, &bytes) {
            Ok(()) => Answer::Return(Ok(bytes.len() as u64)),
            Err(err) => {
                self.case.warn(format_args!("a call of getrandom is not seeded: {err}"));
                Answer::Continue
            }
        }
    }

    fn escape(&self, call: &Call, path: Option<PathBuf>) {
        if let Some(call) = escapes::record(call) {
            // The run may have ended.
            _ = self.escapes.send(Escape { call, path });
        }
    }
}
