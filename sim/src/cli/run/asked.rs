//! The values of `--seeds` and `--seed`. They differ in a single number: a count for the first, a seed for the second.

use std::collections::BTreeSet;

use super::MANY;
use crate::sweep::seeds::Wanted;

/// The successor of [`Wanted`], which is frozen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Asked {
    Base(Wanted),
    List(BTreeSet<u64>),
}

impl Asked {
    pub(super) fn of_seeds(text: &str) -> Result<Asked, String> {
        if text.contains(',') { list(text).map(Asked::List) } else { text.parse().map(Asked::Base) }
    }

    /// The flag `--seed` may be repeated.
    pub(super) fn of_seed(values: &[String]) -> Result<Asked, String> {
        match values.join(",").as_str() {
            "git" => Ok(Asked::Base(Wanted::Git)),
            text => list(text).map(Asked::List),
        }
    }
}

/// Reads `3,7,10..12`.
fn list(text: &str) -> Result<BTreeSet<u64>, String> {
    let mut seeds = BTreeSet::new();
    for item in text.split(',').map(str::trim) {
        let range = if item.contains("..") { item.to_string() } else { format!("{item}..{item}") };
        let Ok(Wanted::Range(from, to)) = range.parse() else {
            return Err(format!("expected seeds below 2^53 or ranges of them, like 3,7,10..12, found \"{item}\""));
        };
        if !item.starts_with(&from.to_string()) || item.starts_with("00") {
            return Err(format!("\"{item}\" is no seed; a comma separates seeds, so write 1000 and not 1,000"));
        }
        if seeds.len() as u64 + (to - from) >= MANY {
            return Err(format!("a list has at most {MANY} seeds; --seeds a..b has no limit"));
        }
        seeds.extend(from..=to);
    }
    Ok(seeds)
}

/// The list as `--seed` takes it, with a range for consecutive seeds.
pub(super) fn text(seeds: &BTreeSet<u64>) -> String {
    let seeds = Vec::from_iter(seeds.iter().copied());
    let item = |run: &[u64]| match run {
        [first, .., last] => format!("{first}..{last}"),
        _ => run[0].to_string(),
    };
    Vec::from_iter(seeds.chunk_by(|seed, next| seed + 1 == *next).map(item)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_each_seed_once_and_is_written_back() {
        assert_eq!(text(&list("11, 7,0,10..12,7").unwrap()), "0,7,10..12");
        for wrong in ["", "7,", "1,x", "1,git", "1,9..3", "1,000", "2,050", "1,9007199254740992", "1,5..99999999"] {
            assert!(list(wrong).is_err(), "{wrong}");
        }
    }
}
