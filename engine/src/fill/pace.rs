//! A fill comes to its end although rows are written faster than it reads.
//!
//! A round sends what was written during the one before: as long as it is faster than the writers, each is shorter than the last.
//! When three in a row are not, writes to the region are made to wait, by a little at first and by twice as much with each further
//! round that does not shrink. They are never refused. A user who limits the rate of a fill has asked for a slow one: then nothing
//! waits, and SHOW JOBS shows how far it falls behind. A view that is ready and falls far behind catches up in such rounds too.

use std::time::Duration;

use crate::region::fill::progress::Leg;
use crate::types::Sequence;

/// Rounds that may be as long as the one before.
const PATIENCE: u32 = 3;

/// How the rounds of a leg go, under one leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    last: Option<u64>,
    /// Where the last window of a live leg ends.
    window: Option<Sequence>,
    not_shorter: u32,
    delay: Duration,
}

impl Pace {
    /// A round is begun, of what changed from `since` to `upto`. `least`: how long writes wait when they must, at first; `most`: at
    /// most.
    pub fn round(&mut self, since: Option<Sequence>, upto: Sequence, least: Duration, most: Duration) {
        // The first one has all rows; it says nothing of who is faster.
        let Some(since) = since else { return };
        let size = upto.0.saturating_sub(since.0);
        match self.last.replace(size) {
            Some(last) if size >= last => self.not_shorter += 1,
            _ => self.not_shorter = 0,
        }
        if self.not_shorter >= PATIENCE {
            self.delay = (self.delay * 2).clamp(least, most);
        }
    }

    /// A live leg is sent what changed from `since` to `upto`. One that is no longer than `reach` keeps up, and nothing waits for it.
    pub fn window(&mut self, since: Option<Sequence>, upto: Sequence, reach: u64, least: Duration, most: Duration) {
        let is_long = upto.0.saturating_sub(since.map_or(0, |since| since.0)) > reach;
        match self.window.replace(upto) == Some(upto) {
            true => {}
            false if is_long => self.round(since, upto, least, most),
            false => *self = Pace { window: self.window, ..Pace::default() },
        }
    }

    /// How long each write waits for `leg` from now on: not for one that its user holds back.
    pub fn delay(&self, leg: &Leg) -> Duration {
        // The limit is one of the fill, not of what comes behind it.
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
        let held = [Leg { is_paused: true, ..filling.clone() }, Leg { rate_limit: Some(9), ..filling }];
        assert_eq!(held.map(|leg| pace.delay(&leg).as_millis()), [0; 2]);
    }

    #[test]
    fn writes_wait_for_a_live_view_that_falls_far_behind_until_it_has_caught_up() {
        let ms = Duration::from_millis;
        let (mut pace, live) = (Pace::default(), Leg { rate_limit: Some(9), ..leg(Some(1), Some(2), true) });
        let mut at = 100;
        let mut window = |size: u64| {
            let since = Sequence(at);
            at += size;
            // Regions of the view that are in different places are sent the window one after the other.
            (0..2).for_each(|_| pace.window(Some(since), Sequence(at), 10, ms(2), ms(10)));
            pace.delay(&live).as_millis()
        };
        assert_eq!([9, 9, 10, 10, 10].map(&mut window), [0; 5], "short ones are as long as they are");
        assert_eq!([50, 50, 60, 60, 60].map(&mut window), [0, 0, 0, 2, 4]);
        assert_eq!([40, 10, 50].map(&mut window), [4, 0, 0]);
    }
}
