//! The harness tried from outside: what it says of wrong scenarios, what becomes of workers that misbehave, what the
//! command line prints and how it exits.

mod account;
mod artifact;
mod bounds;
mod branch;
mod breakpoints;
mod browser;
mod builds;
mod ci;
mod command;
mod defaults;
mod doctor;
mod documented;
mod effects;
mod faults;
mod fill_reports;
mod fills;
mod forks;
mod habits;
mod hunt;
mod init;
mod inputs;
#[cfg(target_os = "linux")]
mod install;
mod known;
mod language;
mod lease;
mod machine;
mod planted;
mod project;
mod question;
mod real;
mod resumes;
mod review;
mod roles;
mod rust;
mod screen;
mod scripts;
mod short;
mod shrink;
mod slow;
mod stalls;
mod stored;
mod truth;
mod upgrade;
mod vary;
mod why;
mod workers;
mod writing;

/// A long table of cases is tried at every so many rows, unless the variable ALL_CASES is set. CI's repeats set it.
fn stride() -> usize {
    if std::env::var_os("ALL_CASES").is_some() { 1 } else { 8 }
}
