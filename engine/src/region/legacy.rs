//! The entries that only earlier releases wrote.
//!
//! [`upgraded`] converts those that have the effect of one of today's commands. The others are replayed here, each with
//! the effect and the outcome that it always had, because a replica's digest covers both.

use bytes::Bytes;

use super::Region;
use super::command::{Command, OutputCommand, encode_outcome};
use super::side::ReplicatedState;
use super::sink::HiddenWrites;
use crate::error::Result;
use crate::protocol::sink::{Ledger, Ship};
use crate::protocol::source::Feed;
use crate::types::{LogId, Sequence};

/// Today's command with the effect of `stored`, or else `stored`.
pub(super) fn upgraded(stored: Command) -> Command {
    match stored {
        Command::Feed(Feed::Rows(delivery)) => Command::Feed(Feed::Read { delivery, epochs: Default::default() }),
        Command::Output(OutputCommand::Ship(Ship::Clear { marks, read_at, done })) => {
            Ship::Sent { marks, read_at, done, news: Ledger::default() }.into()
        }
        other => other,
    }
}

impl Region {
    /// Applies a source's entry of format 3.
    pub(super) fn replay_feed(&self, id: LogId, command: Bytes, feed: Feed) -> Bytes {
        let Feed::Begin { topic_id, first, starts } = feed else { unreachable!("{feed:?} needs no replay") };
        self.finish(id, command, |state| {
            state.side.source.begin(topic_id, first, &starts);
            encode_outcome(&Ok(state.no_rows()))
        })
    }

    /// Applies a sink's entry from before `Ship::Begin` or `Ship::Acknowledged`. None of them shows that each sent key
    /// has its claim.
    pub(super) async fn replay_ship(&self, id: LogId, command: Bytes, ship: Ship) -> Result<Bytes> {
        Ok(match ship {
            Ship::Start { after, attempt } => self.finish_ship(id, command, HiddenWrites::default(), |side| {
                self.check_attempt(&side.shipping, after)?;
                side.shipping.attempt = Some(attempt);
                Ok(false)
            }),
            Ship::Sent { marks, read_at, done, news } => {
                let hidden = self.hidden_writes(self.removal(&marks, read_at).await?, &[], &[])?;
                self.finish_ship(id, command, hidden, |side| {
                    side.shipping.has_sent |= !marks.is_empty();
                    record_page(side, done, news);
                    Ok(false)
                })
            }
            Ship::Page { marks, released, read_at, done, news } => {
                let hidden = self.hidden_writes(self.removal(&marks, read_at).await?, &[], &released)?;
                self.finish_ship(id, command, hidden, |side| {
                    record_page(side, done, news);
                    Ok(false)
                })
            }
            other => unreachable!("{other:?} needs no replay"),
        })
    }
}

fn record_page(side: &mut ReplicatedState, done: Option<Sequence>, news: Ledger) {
    side.ledger.add(news);
    side.shipping.done = side.shipping.done.max(done.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_format_12_decodes_as_a_page_without_news() {
        let (read_at, done) = (Sequence(7), Some(Sequence(5)));
        let stored = Command::from(Ship::Clear { marks: Vec::new(), read_at, done }).encode();
        assert_eq!(stored[..], [14, 1, 1, 0, 7, 1, 5]);
        let sent = Ship::Sent { marks: Vec::new(), read_at, done, news: Ledger::default() };
        assert_eq!(Command::decode(&stored).unwrap(), Command::from(sent));
    }
}
