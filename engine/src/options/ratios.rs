//! The ratios between timers that the engine needs to make progress. A value beyond them is legal, and loses no data.

use super::Options;

impl Options {
    /// The longest `election_max_ms` that suits `election_min_ms`.
    ///
    /// A leader keeps its claim with one answer in `election_max_ms`, but serves only with answers within
    /// `election_min_ms`. With a wider ratio, a leader on a lossy link may neither serve nor hand over.
    pub fn longest_election_ms(election_min_ms: u64) -> u64 {
        election_min_ms.saturating_mul(3)
    }

    /// The shortest `node_dead_ms`, other than 0, that suits disks whose fsync takes `fsync_ms`.
    ///
    /// A node creates one replica at a time, with a dozen fsyncs. Meta withdraws a move that waits half of
    /// `node_dead_ms`.
    pub fn shortest_node_dead_ms(fsync_ms: u64) -> u64 {
        fsync_ms.saturating_mul(200)
    }

    /// The warning for a ratio that is too wide. A node that starts does not know the time of an fsync.
    pub(crate) fn ratio_warning(&self) -> Option<String> {
        let Options { election_min_ms, election_max_ms, .. } = *self;
        let longest = Options::longest_election_ms(election_min_ms);
        (election_max_ms > longest).then(|| {
            format!(
                "election_max_ms = {election_max_ms}: should be at most {longest} with election_min_ms = {election_min_ms}, \
                 or a leader on a lossy link may neither serve nor hand over"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_election_timeout_is_legal_and_gets_a_warning() {
        let with = |election_max_ms| Options { election_min_ms: 1_000, election_max_ms, ..Options::default() };
        assert_eq!([Options::default().ratio_warning(), with(3_000).ratio_warning()], [None, None]);

        with(3_001).validate().unwrap();
        let warning = with(3_001).ratio_warning().unwrap();
        assert!(warning.starts_with("election_max_ms = 3001: should be at most 3000 "), "{warning}");
    }
}
