//! An open store. Each call into the tested code goes through here, so that a failure names the call.

use super::device::{Device, Moment, Phase};
use super::{CrashTest, Folder, Outcome};
use crate::image::Image;
use crate::panics::{caught, raise};
use crate::runner::Case;

pub(super) struct Open<'a, S, C, V> {
    test: &'a CrashTest<'a, S, C, V>,
    folder: Folder,
    /// `None` after it has closed, or has failed to open.
    store: Option<S>,
}

impl<'a, S, C, V> Open<'a, S, C, V> {
    /// Opens the store on `image`, and reads it.
    pub fn on(test: &'a CrashTest<'a, S, C, V>, case: &Case, image: Image, phase: Phase) -> (Self, Result<V, String>) {
        let mut open = Open { test, folder: Folder::on(Device::new(image, case, phase)), store: None };
        let content = call("opening", || (test.open)(open.folder.clone())).and_then(|store| {
            open.store = Some(store);
            open.read()
        });
        (open, content)
    }

    pub fn apply(&mut self, command: &C) -> Result<(), String> {
        call("the step", || (self.test.apply)(self.store.as_mut().expect("it is open"), command))
    }

    pub fn read(&mut self) -> Result<V, String> {
        call("reading", || (self.test.read)(self.store.as_mut().expect("it is open")))
    }

    pub fn close(&mut self) {
        if let Err(panic) = caught(|| self.store = None) {
            raise(format!("closing panics: {panic}"));
        }
    }

    pub fn begin_phase(&self, phase: Phase) {
        self.folder.device().begin_phase(phase);
    }

    pub fn end_phase(&self) -> Phase {
        self.folder.device().end_phase()
    }

    pub fn moment(&self, name: &str) -> Moment {
        self.folder.device().moment(name)
    }
}

impl<S, C, V> Drop for Open<'_, S, C, V> {
    fn drop(&mut self) {
        // A broken store may panic again. That would abort the process, and hide the first failure.
        if std::thread::panicking() { std::mem::forget(self.store.take()) } else { self.close() }
    }
}

/// A panic fails the run. The caller decides about an error.
fn call<T>(what: &str, call: impl FnOnce() -> Outcome<T>) -> Result<T, String> {
    match caught(call) {
        Ok(result) => result.map_err(|err| format!("{what} fails: {err}")),
        Err(panic) => raise(format!("{what} panics: {panic}")),
    }
}
