//! The faults that only the writers of a topic meet.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::words;
use crate::scenario::keys::*;
use crate::scenario::period::{Period, as_text};
use crate::scenario::position::one_of;
use crate::scenario::raw::Key;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProducerFault {
    pub effect: ProducerEffect,
    pub bytes: Option<u64>,
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

words! {
    /// What the brokers do to producers.
    ProducerEffect("an effect on producers") {
        /// The next request is stored, and never answered.
        LoseAck = "lose_ack",
        /// The next request arrives late, also if its sender has died.
        Delay = "delay",
        /// The partitions forget all epochs and sequence numbers.
        Forget = "forget",
        /// The brokers refuse large batches.
        Limit = "limit",
    }
}

impl ProducerFault {
    /// Checks that the keys fit the effect.
    pub(crate) fn check(&self) -> Result<(), String> {
        use ProducerEffect::*;
        match (self.effect, self.bytes, self.lasts) {
            (Limit, None, _) => Err("expected `bytes`: the size of the largest batch".to_string()),
            (LoseAck | Delay | Forget, Some(_), _) => Err("`bytes` applies only to `limit`".to_string()),
            (LoseAck | Forget, _, Some(_)) => Err("`for` applies only to `delay` and `limit`".to_string()),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for ProducerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "producers: {}", self.effect)?;
        self.bytes.iter().try_for_each(|bytes| write!(f, " of {bytes} bytes"))?;
        self.lasts.iter().try_for_each(|lasts| write!(f, " for {lasts}"))
    }
}

#[rustfmt::skip]
pub(super) fn verb() -> Key {
    table("producers", "Disturbs the writes of sinks to the simulated brokers.", vec![
        word("effect", is::<ProducerEffect>, ProducerEffect::WORDS, "`lose_ack` stores the next request without an \
            answer, and `delay` makes it late. `forget` removes all producer epochs. `limit` refuses large batches.")
            .required(&ProducerEffect::WORDS.join(", ")),
        count("bytes", 1, 1 << 30, "For `limit`: the size of the largest batch."),
        time("for", "A `delay` or a `limit` ends after this time, or at an earlier calm. Default: at the calm."),
    ])
}
