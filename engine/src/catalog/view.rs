//! The definition of a materialized view, and its stored form.
//!
//! The first format stored only a query's text. So the fields that came later are stored in a comment before that text:
//! `/* plan 13 heal stage=1 stack=BASE64 */ SELECT ..`. A view of version 1 has no comment.

use std::borrow::Cow;
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use serde::{Deserialize, Serialize, Serializer};

use super::{LegDef, PlanVersion, StackPlace};
use crate::format;

/// The query of a materialized view and the settings of its fill.
///
/// The query is always planned from this definition, so later changes to the feeders do not change its meaning.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "StoredViewDef")]
pub struct ViewDef {
    /// The text of the whole query, also in a hidden stage.
    pub sql: String,
    /// The version of the planner that the view was created with.
    pub version: PlanVersion,
    /// Whether the view outlives an error of any duration: `on_error = 'heal'`.
    pub heals: bool,
    /// The view's place in its stack. None: its query needs only one stage.
    pub stage: Option<StackPlace>,
    /// The scans of the query, in the order in which they occur in it.
    pub legs: Vec<LegDef>,
    /// Maximum number of rows in a batch. None: the node's option applies.
    pub chunk_rows: Option<u64>,
    /// Maximum rows per second that are read from each feeder region until the view is ready. None: no limit.
    pub rate_limit: Option<u64>,
}

impl ViewDef {
    /// A view of one stage, without options.
    pub fn new(sql: String, version: PlanVersion, legs: Vec<LegDef>) -> ViewDef {
        ViewDef { sql, version, heals: false, stage: None, legs, chunk_rows: None, rate_limit: None }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "ViewDef")]
struct StoredViewDef<'a> {
    /// The comment and the text.
    query: String,
    legs: Cow<'a, [LegDef]>,
    chunk_rows: Option<u64>,
    rate_limit: Option<u64>,
}

impl Serialize for ViewDef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ViewDef { sql, version, heals, stage, legs, chunk_rows, rate_limit } = self;
        let mut words = vec![version.to_string()];
        if *heals {
            words.push("heal".to_string());
        }
        if let Some(StackPlace { stack, number }) = stage {
            let stack = postcard::to_vec(stack.as_ref()).expect("a stack has an encoding");
            words.push(format!("stage={number} stack={}", BASE64.encode(stack)));
        }

        let is_bare = *version == PlanVersion::FIRST && words.len() == 1;
        let query = if is_bare { sql.clone() } else { format!("/* plan {} */ {sql}", words.join(" ")) };
        let legs = Cow::Borrowed(legs.as_slice());
        StoredViewDef { query, legs, chunk_rows: *chunk_rows, rate_limit: *rate_limit }.serialize(serializer)
    }
}

impl TryFrom<StoredViewDef<'_>> for ViewDef {
    type Error = &'static str;

    fn try_from(stored: StoredViewDef<'_>) -> Result<ViewDef, &'static str> {
        let StoredViewDef { query, legs, chunk_rows, rate_limit } = stored;
        let legs = legs.into_owned();
        let view = match query.strip_prefix("/* plan ") {
            Some(rest) => parse_comment(rest, legs).ok_or("the comment of a view is of another format")?,
            None => ViewDef::new(query, PlanVersion::FIRST, legs),
        };
        Ok(ViewDef { chunk_rows, rate_limit, ..view })
    }
}

/// Reads a stored query from its version on. None: it has a word that this release does not write.
fn parse_comment(text: &str, legs: Vec<LegDef>) -> Option<ViewDef> {
    let (comment, sql) = text.split_once(" */ ")?;
    let mut words = comment.split(' ').peekable();
    let mut view = ViewDef::new(sql.to_string(), PlanVersion(words.next()?.parse().ok()?), legs);
    view.heals = words.next_if_eq(&"heal").is_some();
    if let Some(word) = words.next() {
        let number = word.strip_prefix("stage=")?.parse().ok()?;
        let bytes = BASE64.decode(words.next()?.strip_prefix("stack=")?).ok()?;
        let stack = Arc::new(format::decode(&bytes, "a stack").ok()?);
        view.stage = Some(StackPlace { stack, number });
    }
    words.next().is_none().then_some(view)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of a view without legs or options.
    fn stored(query: &str) -> Vec<u8> {
        [&[query.len() as u8], query.as_bytes(), &[0, 0, 0]].concat()
    }

    #[test]
    fn each_form_of_the_comment_gives_its_fields_and_its_bytes_again() {
        for (comment, version, heals, stage) in [
            ("", 1, false, None),
            ("/* plan 2 */ ", 2, false, None),
            ("/* plan 5 heal */ ", 5, true, None),
            ("/* plan 7 stage=0 stack=AA */ ", 7, false, Some(0)),
            ("/* plan 13 heal stage=2 stack=AA */ ", 13, true, Some(2)),
            ("/* plan 99 */ ", 99, false, None),
        ] {
            let bytes = stored(&format!("{comment}SELECT ' */ '"));
            let view: ViewDef = format::decode(&bytes, "it").unwrap();
            assert_eq!((view.version.0, view.heals, view.stage_number()), (version, heals, stage));
            assert_eq!(view.sql, "SELECT ' */ '");
            assert_eq!(postcard::to_vec(&view).unwrap(), bytes, "{comment}");
        }
    }

    #[test]
    fn an_unknown_comment_is_another_format() {
        for words in ["x", "14 lazy", "13 stage=1", "13 stage=1 stack=AAA", "13 stage=1 stack=AA heal"] {
            let err = format::decode::<ViewDef>(&stored(&format!("/* plan {words} */ SELECT 1")), "it").unwrap_err();
            assert_eq!(err.code(), "mismatch", "{words}");
        }
    }
}
