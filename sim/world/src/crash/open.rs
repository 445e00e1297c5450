//! An open store. Each call into the tested code goes through here, so that a failure names the call.

use super::device::{Device, Moment, Phase};
use super::real::RealFolder;
use super::{CrashTest, Folder, Opener, Outcome};
use crate::image::Image;
use crate::panics::{caught, raise};
use crate::runner::Case;

pub(super) struct Open<'a, S, C, V> {
    test: &'a CrashTest<'a, S, C, V>,
    case: Case,
    folder: Folder,
    /// The copy of `folder` in which a store on real files runs.
    real: Option<RealFolder>,
    /// `None` after it has closed, or has failed to open.
    store: Option<S>,
}

impl<'a, S, C, V> Open<'a, S, C, V> {
    /// Opens the store on `image`, and reads it.
    pub fn on(test: &'a CrashTest<'a, S, C, V>, case: &Case, image: Image, phase: Phase) -> (Self, Result<V, String>) {
        let folder = Folder::on(Device::new(image, test.promises, case, phase));
        let mut open = Open { test, case: case.clone(), folder: folder.clone(), real: None, store: None };
        let opened = match &test.open {
            Opener::Simulated(opener) => open.call("opening", |_| opener(folder)),
            Opener::Real(opener) => {
                let path = open.real.insert(real_folder(&folder, case)).path().to_path_buf();
                open.call("opening", |_| opener(&path))
            }
        };
        let content = opened.and_then(|store| {
            open.store = Some(store);
            open.read()
        });
        (open, content)
    }

    pub fn apply(&mut self, command: &C) -> Result<(), String> {
        let apply = &self.test.apply;
        self.call("the step", |store| apply(store.as_mut().expect("it is open"), command))
    }

    pub fn read(&mut self) -> Result<V, String> {
        let read = &self.test.read;
        self.call("reading", |store| read(store.as_mut().expect("it is open")))
    }

    pub fn close(&mut self) {
        self.guarded("closing", |store| *store = None);
    }

    #[must_use = "the syncs since the last phase need their power losses"]
    pub fn begin_phase(&self, phase: Phase) -> Phase {
        self.folder.device().begin_phase(phase)
    }

    pub fn end_phase(&self) -> Phase {
        self.folder.device().end_phase()
    }

    pub fn moment(&self, name: &str) -> Moment {
        self.folder.device().moment(name)
    }

    /// The caller decides about an error.
    fn call<T>(&mut self, what: &str, call: impl FnOnce(&mut Option<S>) -> Outcome<T>) -> Result<T, String> {
        self.guarded(what, call).map_err(|err| format!("{what} fails: {err}"))
    }

    /// A panic of any thread fails the run here, while the report's context still describes this store.
    fn guarded<T>(&mut self, what: &str, call: impl FnOnce(&mut Option<S>) -> T) -> T {
        if let Some(real) = &self.real {
            real.enter();
        }
        let result = caught(|| call(&mut self.store));
        if let Some(real) = &self.real {
            real.compare();
        }

        if let Some(failure) = self.case.pending_failure() {
            // The result may be a broken store, which would panic as it closes.
            std::mem::forget(result);
            raise(failure);
        }
        result.unwrap_or_else(|panic| raise(format!("{what} panics: {panic}")))
    }
}

impl<S, C, V> Drop for Open<'_, S, C, V> {
    fn drop(&mut self) {
        // A broken store may panic again. That would abort the process, and hide the first failure.
        if std::thread::panicking() { std::mem::forget(self.store.take()) } else { self.close() }
    }
}

fn real_folder(folder: &Folder, case: &Case) -> RealFolder {
    RealFolder::of(folder, case).unwrap_or_else(|reason| {
        // It must not pass for the failure of a half-created store.
        let failure = format!("`CrashTest::path` cannot run on this system: {reason}");
        case.fail_later(failure.clone());
        raise(failure)
    })
}
