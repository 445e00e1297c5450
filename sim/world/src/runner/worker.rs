//! Runs the test once in this process, for the runner or as a replay.

use std::panic::PanicHookInfo;
use std::path::Path;

use super::case::{Audience, Case};
use super::message::Kind;
use super::recipe::Recipe;
use super::report::Passed;
use super::scratch::Scratch;
use super::settings::Settings;
#[cfg(target_os = "linux")]
use super::watch::start as watch;
use crate::panics::{caught, is_test_thread};
use crate::sweep::process;

/// The variable that makes a process a worker, and holds its recipe.
pub(super) const RECIPE: &str = "SEEDBED_WORKER";
/// The variable that asks a worker for its events.
pub(super) const EVENTS: &str = "SEEDBED_WORKER_EVENTS";
/// The variable with the path of a worker's temporary folder.
pub(super) const SCRATCH: &str = "SEEDBED_WORKER_SCRATCH";

/// Precedes the message of a panic outside the test's threads.
const THREAD_PANICS: &str = "a thread panics: ";

/// Reports the run to the runner, and exits.
pub(super) fn serve(recipe: Recipe, settings: &Settings, test: impl FnOnce(&Case)) -> ! {
    let audience = if std::env::var_os(EVENTS).is_some() { Audience::Comparison } else { Audience::Runner };
    let case = Case::new(recipe, audience);
    if let Err(err) = process::die_with_parent() {
        case.warn(format_args!("a worker may outlive a killed test: {err}"));
    }
    case.tell(Kind::Greeting, "");

    let hooked = case.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        hooked.tell(Kind::Panic, format_args!("{place}\n{}", panic.payload_as_str().unwrap_or_default()));
        hear(&hooked, panic);
    }));

    let scratch = std::env::var_os(SCRATCH).unwrap_or_else(|| Scratch::new().path().into());
    if let Err(failure) = run(&case, settings, Path::new(&scratch), test) {
        case.tell(Kind::Failure, failure);
    }
    case.tell(Kind::End, case.fingerprint());
    std::process::exit(0)
}

/// Prints the events of the run. It has no time limit, so that a debugger can stop it.
pub(super) fn replay(recipe: Recipe, settings: &Settings, test: impl FnOnce(&Case)) -> Result<Passed, String> {
    let seed = recipe.seed;
    let case = Case::new(recipe, Audience::Person);

    let hooked = case.clone();
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        hear(&hooked, panic);
        print(panic);
    }));

    match run(&case, settings, Scratch::new().path(), test) {
        Ok(()) => Ok(Passed::new(format!("seed {seed} passes\n  fingerprint {}", case.fingerprint()))),
        Err(failure) => Err(format!("seed {seed} fails: {failure}\n  fingerprint {}", case.fingerprint())),
    }
}

/// The test may catch a panic of its own thread on purpose. Any other panic fails the run.
fn hear(case: &Case, panic: &PanicHookInfo<'_>) {
    if !is_test_thread() {
        case.fail_later(format!("{THREAD_PANICS}{}", panic.payload_as_str().unwrap_or("(no message)")));
    }
}

#[cfg(not(target_os = "linux"))]
fn watch(_: &Case, _: &Path) -> std::io::Result<std::sync::mpsc::Receiver<super::escape::Escape>> {
    Err(std::io::ErrorKind::Unsupported.into())
}

fn run(case: &Case, settings: &Settings, scratch: &Path, test: impl FnOnce(&Case)) -> Result<(), String> {
    let escapes = watch(case, scratch).inspect_err(|err| {
        case.warn(format_args!("real files and sockets are not detected: seccomp was refused ({err})"));
        case.warn("the system call getrandom is not seeded, so `rand::thread_rng` may differ between runs");
    });
    let mut ended = caught(|| test(case));

    // The test may have passed the pending failure on. Any other failure may be its consequence.
    if let Some(cause) = case.pending_failure() {
        ended = match ended {
            Err(own) if own.starts_with(&cause) || cause.strip_prefix(THREAD_PANICS) == Some(&own) => Err(own),
            ended => Err(preceding(cause, ended)),
        };
    }

    // Real I/O comes first, because it may be the cause of any other failure.
    let mut escapes = escapes.iter().flat_map(|escapes| escapes.try_iter());
    if let Some(escape) = escapes.find(|escape| !escape.is_allowed(&settings.allowed_escapes)) {
        let advice = "No fault reaches real I/O. `Check::allow_escape` allows it.";
        return Err(preceding(format!("the test leaves the simulation: {}\n{advice}", escape.call), ended));
    }
    ended?;
    match case.unknown_step() {
        Some(step) => Err(format!("the replay names step {step}, which this test does not have")),
        None => Ok(()),
    }
}

fn preceding(cause: String, ended: Result<(), String>) -> String {
    match ended {
        Ok(()) => cause,
        Err(failure) => format!("{cause}\nThe run also fails: {failure}"),
    }
}
