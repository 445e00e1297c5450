//! Finds the change events that can be decoded, but may leave the table different from the upstream one. Pure.
//!
//! By default PostgreSQL logs only the key of an old row. One event cannot show whether the missing values matter: a
//! creation time never changes, and a modification time does. So a doubt never skips a message. It stops a source with
//! `on_error = 'stop'`. Any other source applies the event and reports the doubt.
//!
//! Unless the upstream table has `REPLICA IDENTITY FULL`, these events are in doubt:
//!
//! * An update lacks the old value of a key column outside the message's key. If that column has changed, the old row
//!   stays.
//! * A deletion has null, zero or the schema's default in such a column. If Debezium has made that value up, the right
//!   row stays.
//! * With `last_non_null`, an update changes the key and omits a large unchanged value. The column becomes NULL.
//!
//! A deletion is not in doubt if the connector is not PostgreSQL's, or if a schema and another old value show that the
//! row is whole. If a message has no key, the source's PRIMARY KEY counts as the upstream key.
//!
//! One message cannot reveal three other losses: a default other than zero without a schema, a deletion that is only a
//! null value, and an update without an envelope or `__op`.

use super::{Decoder, Parts};
use crate::source::connect::Typed;
use crate::source::debezium::{Change, Image};
use crate::source::key::Key;
use crate::types::MergeMode;

/// Debezium sends an update of the key as a deletion and an insertion. The insertion has this header.
const OLD_KEY: &[u8] = b"__debezium.oldkey";

impl Decoder<'_> {
    /// What may be wrong after the message is applied.
    pub(super) fn doubt(&self, parts: &Parts) -> Option<String> {
        let change = parts.change.as_ref()?;
        let name = |at: usize| &self.schema.columns()[at].name;
        if let Some(at) = self.unknown_old_key(change, parts) {
            return Some(format!(
                "key column {:?} is not in the message's key, and the change event may lack its old value; the \
                 upstream table needs REPLICA IDENTITY FULL, and a value of zero also needs schemas in the messages",
                name(at)
            ));
        }
        let at = self.lost_value(change, parts)?;
        Some(format!(
            "the change event gives a row a new key and omits the unchanged value of column {:?}; the upstream table \
             needs REPLICA IDENTITY FULL",
            name(at)
        ))
    }

    /// A key column whose old value is unknown, so that the old row may stay.
    fn unknown_old_key(&self, change: &Change, parts: &Parts) -> Option<usize> {
        if !(self.can_delete() && (change.is_delete || change.is_update)) {
            return None;
        }
        let key = Key::parse(parts.message.key.as_deref());
        let is_known = |at: usize| {
            let old = change.find(Image::Before, &self.selectors[at]);
            let new = change.find(Image::After, &self.selectors[at]);
            match (old, new) {
                (None, None) => true,
                (Some(value), _) | (None, Some(value)) if key.is(value.json()) => true,
                (Some(old), Some(new)) if old.json() == new.json() => true,
                // An update has a `before` only if the database has logged the old row.
                (Some(old), _) => {
                    change.is_update && old.json() != "null" || !old.may_be_filler() || change.is_before_whole(&key)
                }
                (None, Some(_)) => false,
            }
        };
        self.schema.key().into_iter().find(|at| !self.is_upstream_key(change, &key, *at) && !is_known(*at))
    }

    /// Whether a key column counts as a part of the upstream key, whatever its value.
    fn is_upstream_key(&self, change: &Change, key: &Key, at: usize) -> bool {
        let is_only = self.schema.key().len() == 1;
        match key {
            Key::Object(_) | Key::Struct(_) => key.field(&self.selectors[at]).is_some(),
            Key::Unnamed(_) => is_only && !change.row().is_some_and(|row| key.is_located_in(row)),
            // Only the source's PRIMARY KEY tells what identifies a row.
            Key::Null => is_only || self.schema.time_index() != Some(at),
        }
    }

    /// A column that should keep its stored value, although the row has a new key and so has none.
    fn lost_value(&self, change: &Change, parts: &Parts) -> Option<usize> {
        if self.schema.options().merge_mode != MergeMode::LastNonNull || self.is_log || change.is_delete {
            return None;
        }
        let has_old_key = parts.message.headers.iter().any(|(name, _)| name == OLD_KEY);
        if !(change.is_insert || has_old_key || self.has_moved(change)) {
            return None;
        }
        self.selectors
            .iter()
            .position(|selector| change.available(Image::After, selector).as_ref().is_some_and(Typed::is_unavailable))
    }
}
