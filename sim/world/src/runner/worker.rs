//! Runs the test once in this process, for the runner or as a replay.

use super::case::{Audience, Case};
use super::message::Kind;
use super::recipe::Recipe;
use super::report::Passed;
use super::settings::Settings;
use crate::panics::caught;
use crate::sweep::{escapes, process};

/// The variable that makes a process a worker, and holds its recipe.
pub(super) const RECIPE: &str = "SEEDBED_WORKER";
/// The variable that asks a worker for its events.
pub(super) const EVENTS: &str = "SEEDBED_WORKER_EVENTS";

/// Parts of the paths that any test may write: those of insta, and those that store nothing.
const ALLOWED_PATHS: &[&str] =
    &[".snap\"", ".snap.", ".pending-snap\"", "insta-", "\"/dev/null", "\"/dev/tty", "\"/dev/std", "\"/proc/"];

/// Reports the run to the runner, and exits.
pub(super) fn serve(recipe: Recipe, settings: &Settings, test: impl FnOnce(&Case)) -> ! {
    let audience = if std::env::var_os(EVENTS).is_some() { Audience::Comparison } else { Audience::Runner };
    let case = Case::new(recipe, audience);
    if let Err(err) = process::die_with_parent() {
        case.tell(Kind::Warning, format_args!("a worker may outlive a killed test: {err}"));
    }
    case.tell(Kind::Greeting, "");

    let hooked = case.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        hooked.tell(Kind::Panic, format_args!("{place}\n{}", panic.payload_as_str().unwrap_or_default()));
    }));

    if let Err(failure) = run(&case, settings, test) {
        case.tell(Kind::Failure, failure);
    }
    case.tell(Kind::End, case.fingerprint());
    std::process::exit(0)
}

/// Prints the events of the run. It has no time limit, so that a debugger can stop it.
pub(super) fn replay(recipe: Recipe, settings: &Settings, test: impl FnOnce(&Case)) -> Result<Passed, String> {
    let seed = recipe.seed;
    let case = Case::new(recipe, Audience::Person);
    match run(&case, settings, test) {
        Ok(()) => Ok(Passed::new(format!("seed {seed} passes\n  fingerprint {}", case.fingerprint()))),
        Err(failure) => Err(format!("seed {seed} fails: {failure}\n  fingerprint {}", case.fingerprint())),
    }
}

fn run(case: &Case, settings: &Settings, test: impl FnOnce(&Case)) -> Result<(), String> {
    if let Err(err) = escapes::watch_writes() {
        case.tell(Kind::Warning, format_args!("real files and sockets are not detected: seccomp was refused ({err})"));
    }
    let ended = caught(|| test(case));

    // Real I/O comes first, because it may be the cause of any other failure.
    let allowed = || settings.allowed_escapes.iter().map(String::as_str).chain(ALLOWED_PATHS.iter().copied());
    if let Some(call) = escapes::found().iter().find(|call| !allowed().any(|text| call.contains(text))) {
        let also = ended.err().map(|failure| format!("\nThe run also fails: {failure}")).unwrap_or_default();
        return Err(format!(
            "the test leaves the simulation: {call}\nNo fault reaches real I/O. `Check::allow_escape` allows it.{also}"
        ));
    }
    ended?;
    match case.unknown_step() {
        Some(step) => Err(format!("the replay names step {step}, which this test does not have")),
        None => Ok(()),
    }
}
