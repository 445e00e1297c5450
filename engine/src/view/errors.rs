//! Counts the rows and groups that a view cannot compute, by expression.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Failure;
use super::select::shortened;

/// The most characters of an expression, and of the rest of its message. Batches and manifests hold both.
const TEXT_CHARS: usize = 500;

/// The errors that a region has, or the change of them in one batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Errors(BTreeMap<String, Counted>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Counted {
    count: i64,
    /// The message of one error that still exists. None: the known one may have been corrected.
    example: Option<String>,
}

impl Errors {
    /// Counts a bad row or group that appears (1) or disappears (-1).
    pub(super) fn count(&mut self, Failure { message }: Failure, sign: i8) {
        let end = [" cannot be computed ", " of group "].iter().filter_map(|after| message.find(after)).min();
        let (expression, rest) = message.split_at(end.unwrap_or(message.len()));
        let expression = shortened(expression.to_string(), TEXT_CHARS);
        let message = format!("{expression}{}", shortened(rest.to_string(), TEXT_CHARS));
        let counted = self.0.entry(expression).or_default();
        counted.count += i64::from(sign);
        if sign > 0 {
            counted.example.get_or_insert(message);
        } else {
            counted.example.take_if(|example| *example == message);
        }
    }

    /// Applies a later change.
    pub(crate) fn merge(&mut self, change: Errors) {
        for (expression, Counted { count, example }) in change.0 {
            let counted = self.0.entry(expression).or_default();
            *counted = Counted { count: counted.count + count, example };
        }
        // Another release may spell an expression differently, so the total decides.
        let is_clear = self.total() == 0;
        self.0.retain(|_, counted| counted.count != 0 && !is_clear);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn total(&self) -> i64 {
        self.0.values().map(|counted| counted.count).sum()
    }

    /// Names each expression with its count. None: there is no error.
    pub(crate) fn reason(&self) -> Option<String> {
        let line = |(expression, Counted { count, example }): (&String, &Counted)| match (example, count) {
            (_, ..=0) => None,
            (Some(example), 1) => Some(example.clone()),
            (Some(example), _) => Some(format!("{example} (one of {count} such errors)")),
            (None, 1) => Some(format!("{expression} cannot be computed for 1 row or group")),
            (None, _) => Some(format!("{expression} cannot be computed for {count} rows or groups")),
        };
        self.0.iter().filter_map(line).reduce(|all, line| format!("{all}; {line}"))
    }
}
