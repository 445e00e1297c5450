//! Delays writes so that a fill finishes even when the writers are faster than it.
//!
//! A round sends what was written during the previous round. While the fill is faster than the writers, each round is
//! shorter than the last. When three rounds in a row are not, each write to the region is delayed. The delay starts
//! small and doubles with each further round that does not shrink. Writes are never refused. A ready view that falls
//! far behind catches up in the same way.
//!
//! A fill with a rate limit is meant to be slow. It delays no writes, and SHOW JOBS shows its lag.

use std::time::Duration;

use crate::region::fill::progress::LegState;
use crate::types::Sequence;

/// Writes are delayed after this many rounds in a row that did not shrink.
const ROUNDS_BEFORE_DELAY: u32 = 3;

/// Tracks the sizes of a leg's rounds under one leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    last: Option<u64>,
    /// Where the last window of a live leg ends.
    window: Option<Sequence>,
    not_shorter: u32,
    delay: Duration,
}

impl Pace {
    /// Records the start of a round over the changes from `since` to `upto`. `least` is the initial delay of writes,
    /// and `most` the maximum.
    pub(crate) fn round(&mut self, since: Option<Sequence>, upto: Sequence, least: Duration, most: Duration) {
        // The first round has all rows, so it does not show whether the fill or the writers are faster.
        let Some(since) = since else { return };
        let size = upto.0.saturating_sub(since.0);
        match self.last.replace(size) {
            Some(last) if size >= last => self.not_shorter += 1,
            _ => self.not_shorter = 0,
        }
        if self.not_shorter >= ROUNDS_BEFORE_DELAY {
            self.delay = (self.delay * 2).clamp(least, most);
        }
    }

    /// Records a window of a live leg. A window of at most `reach` rows means that the leg keeps up, and ends the
    /// delay.
    pub(crate) fn window(
        &mut self,
        since: Option<Sequence>,
        upto: Sequence,
        reach: u64,
        least: Duration,
        most: Duration,
    ) {
        let is_long = upto.0.saturating_sub(since.map_or(0, |since| since.0)) > reach;
        match self.window.replace(upto) == Some(upto) {
            true => {}
            false if is_long => self.round(since, upto, least, most),
            false => *self = Pace { window: self.window, ..Pace::default() },
        }
    }

    /// The current delay of each write. It is zero for a leg that the user has paused or limited.
    pub(crate) fn delay(&self, leg: &LegState) -> Duration {
        // The rate limit applies only until the leg is live.
        let is_held = leg.is_paused || leg.rate_limit.is_some() && !leg.is_live;
        if is_held { Duration::ZERO } else { self.delay }
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::leg;
    use super::*;

    #[test]
    fn writes_wait_when_three_rounds_are_not_shorter_and_longer_if_that_does_not_help() {
        let ms = Duration::from_millis;
        let (mut pace, filling) = (Pace::default(), leg(Some(1), Some(2), false));
        let mut at = 100;
        let mut round = |size: Option<u64>| {
            let since = size.map(|_| Sequence(at));
            at += size.unwrap_or(0);
            pace.round(since, Sequence(at), ms(2), ms(10));
            pace.delay(&filling).as_millis()
        };
        assert_eq!([None, Some(50), Some(50), Some(60), Some(55)].map(&mut round), [0, 0, 0, 0, 0]);
        assert_eq!([Some(55), Some(56), Some(57)].map(&mut round), [0, 0, 2]);
        assert_eq!([Some(57), Some(57), Some(57), Some(57)].map(&mut round), [4, 8, 10, 10]);
        assert_eq!([Some(30), Some(20)].map(&mut round), [10, 10], "it stays until it is through");
        let held = [LegState { is_paused: true, ..filling.clone() }, LegState { rate_limit: Some(9), ..filling }];
        assert_eq!(held.map(|leg| pace.delay(&leg).as_millis()), [0; 2]);
    }

    #[test]
    fn writes_wait_for_a_live_view_that_falls_far_behind_until_it_has_caught_up() {
        let ms = Duration::from_millis;
        let (mut pace, live) = (Pace::default(), LegState { rate_limit: Some(9), ..leg(Some(1), Some(2), true) });
        let mut at = 100;
        let mut window = |size: u64| {
            let since = Sequence(at);
            at += size;
            // Targets at different positions get the same window one after another.
            (0..2).for_each(|_| pace.window(Some(since), Sequence(at), 10, ms(2), ms(10)));
            pace.delay(&live).as_millis()
        };
        assert_eq!([9, 9, 10, 10, 10].map(&mut window), [0; 5], "short ones are as long as they are");
        assert_eq!([50, 50, 60, 60, 60].map(&mut window), [0, 0, 0, 2, 4]);
        assert_eq!([40, 10, 50].map(&mut window), [4, 0, 0]);
    }
}
