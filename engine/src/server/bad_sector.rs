//! Decides when a log that the disk cannot read counts as damaged. This is pure: the caller passes the time.
//!
//! A bad sector and a fault of a cable give the same error. Only time tells them apart.
//!
//! A read that fails with EIO, EBADMSG or EUCLEAN counts as a bad sector. Any other error never counts as damage. A
//! node keeps trying the segment until it can rejoin, and a rejoin needs a readable file `identity`.

use std::time::Duration;

use seedbed_io::runtime::Instant;

use crate::error::Error;
use crate::log::OpenError;

/// A segment counts as damaged when each attempt to read it has failed for this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// The segment that the latest attempts to open the store could not read, and the time of the first.
#[derive(Default)]
pub(super) struct Unreadable(Option<(String, Instant)>);

impl Unreadable {
    /// Records a failed attempt that `began` at that time. Returns the damage if the error has lasted.
    pub(crate) fn record(&mut self, failure: &OpenError, began: Instant, now: Instant) -> Option<Error> {
        self.0.take_if(|(file, _)| failure.unreadable.as_ref() != Some(file));
        let file = failure.unreadable.as_ref()?;
        let (_, since) = self.0.get_or_insert_with(|| (file.clone(), now));
        let message = format!("the disk has not been able to read it for {PATIENCE:?}: {}", failure.error);
        (began >= *since + PATIENCE).then(|| Error::Damaged { file: file.clone(), message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_unbroken_series_of_failures_of_one_segment_is_damage() {
        let start = Instant::now();
        let is_damage = |attempts: &[(u64, Option<&str>)]| {
            let mut unreadable = Unreadable::default();
            let verdicts = Vec::from_iter(attempts.iter().map(|(seconds, file)| {
                let failure = OpenError { error: Error::Stopped, unreadable: file.map(String::from) };
                let at = start + Duration::from_secs(*seconds);
                unreadable.record(&failure, at, at)
            }));
            verdicts.last().unwrap().is_some()
        };
        let (one, other) = (Some("log/1"), Some("log/2"));
        assert!(is_damage(&[(0, one), (30, one), (60, one)]));
        assert!(!is_damage(&[(0, one), (59, one)]));
        assert!(!is_damage(&[(0, one), (30, None), (60, one)]));
        assert!(!is_damage(&[(0, one), (60, other)]));
    }
}
