//! Small helpers for the text that every layer prints: counts, times, names of regions, suggestions.

mod shell;

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use seedbed_world::sweep::without_numbers;
pub(crate) use shell::{
    call_program_sim, called_from, command, in_repository, near, printable, printable_line, program, quoted, recalled,
    repository_of, without_program,
};

/// Region `t5/0` by the name of its table: `flights/0`.
pub(crate) fn region_name(tables: &BTreeMap<u32, String>, region: &str) -> Option<String> {
    let (table, number) = region.strip_prefix('t')?.split_once('/')?;
    Some(format!("{}/{number}", tables.get(&table.parse().ok()?)?))
}

/// The text with each region by the name of its table.
pub(crate) fn with_region_names(tables: &BTreeMap<u32, String>, text: &str) -> String {
    let is_within = |letter: char| letter.is_alphanumeric() || matches!(letter, '/' | '_');
    let word = |piece: &str| {
        let (word, rest) = piece.split_at(piece.trim_end_matches(|letter| !is_within(letter)).len());
        region_name(tables, word).map_or_else(|| piece.to_string(), |name| name + rest)
    };
    text.split_inclusive(|letter| !is_within(letter)).map(word).collect()
}

/// Compares texts, and the numbers in them by their values: `line 9` is before `line 10`.
pub(crate) fn by_numbers(one: &str, other: &str) -> std::cmp::Ordering {
    fn parts(text: &str) -> impl Iterator<Item = (usize, &[u8])> {
        let parts = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
        parts.map(|part| (if part[0].is_ascii_digit() { part.len() } else { 1 }, part))
    }
    // Any number is compared with a sign as its first digit would be.
    let class = |(_, part): &(usize, &[u8])| if part[0].is_ascii_digit() { b'0' } else { part[0] };
    parts(one).map(|part| (class(&part), part)).cmp(parts(other).map(|part| (class(&part), part)))
}

/// `1 row`, `2 rows`
pub(crate) fn counted(count: u64, one: &str) -> String {
    format!("{count} {one}{}", if count == 1 { "" } else { "s" })
}

/// `12.345 s`
pub(crate) fn seconds(ms: u64) -> String {
    format!("{}.{:03} s", ms / 1000, ms % 1000)
}

/// [`seconds`] of a duration.
pub(crate) fn in_seconds(time: Duration) -> String {
    seconds(time.as_millis() as u64)
}

/// A time as a scenario writes it: `2m`, `1.5s`, `20ms`.
pub(crate) fn period(ms: u64) -> String {
    match ms {
        ms if ms % 60_000 == 0 && ms > 0 => format!("{}m", ms / 60_000),
        ms if ms % 1000 == 0 && ms > 0 => format!("{}s", ms / 1000),
        ms if ms % 100 == 0 && ms > 1000 => format!("{}.{}s", ms / 1000, ms % 1000 / 100),
        ms => format!("{ms}ms"),
    }
}

/// The longest list of candidates that is printed whole.
pub(crate) const READABLE: usize = 40;
/// How many candidates of a longer list are printed.
const FEW: usize = 5;

/// `expected WHAT, found "given"; did you mean ..? (..)`: the near miss, then the [`candidates`].
/// A near miss replaces a long list.
pub(crate) fn one_of(what: &str, given: &str, known: &[&str]) -> String {
    let near = nearest(given, known).map(|near| format!("; did you mean \"{near}\"?"));
    let all = match known.len() {
        0 => " (there is none)".to_string(),
        many if many > READABLE && near.is_some() => String::new(),
        _ => format!(" ({})", candidates(given, known)),
    };
    format!("expected {what}, found \"{given}\"{}{all}", near.unwrap_or_default())
}

/// The names to choose from. A long list is cut to the few that are nearest to `given`: `a, b, c, d, e and 40 more`.
pub(crate) fn candidates(given: &str, known: &[&str]) -> String {
    if known.len() <= READABLE {
        return known.join(", ");
    }

    // Names that contain the text come first. Shared pairs of letters also find words that are in another order.
    let given = given.to_lowercase();
    let likeness = |name: &str| {
        let name = name.to_lowercase();
        f64::from(name.contains(&given)) + strsim::sorensen_dice(&given, &name)
    };
    let mut ranked: Vec<(f64, &str)> = known.iter().map(|&name| (likeness(name), name)).collect();
    ranked.sort_by(|one, other| other.0.total_cmp(&one.0));

    let few: Vec<&str> = ranked.iter().take(FEW).map(|(_, name)| *name).collect();
    format!("{} and {} more", few.join(", "), known.len() - FEW)
}

/// The known name that a person most likely meant: at most a third of its letters are wrong, or one is the beginning of the
/// other.
pub(crate) fn nearest<'a>(given: &str, known: &[&'a str]) -> Option<&'a str> {
    let given = given.to_lowercase();
    let length = given.chars().count();
    let begins = |name: &str| length >= 3 && (name.starts_with(&given) || (name.len() >= 3 && given.starts_with(name)));
    known
        .iter()
        .map(|name| (strsim::damerau_levenshtein(&given, &name.to_lowercase()), *name))
        .filter(|(distance, name)| {
            *distance <= name.chars().count().max(length).max(3) / 3 && *distance < length.max(1)
                || begins(&name.to_lowercase())
        })
        .min()
        .map(|(_, name)| name)
}

/// Serde as text, both ways, for a type with `Display` and `FromStr`.
macro_rules! as_text {
    ($($type:ty),*) => {$(
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    )*};
}
pub(crate) use as_text;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut_to_the_nearest_names() {
        let mut names = vec!["xx"; READABLE - 2];
        names.extend(["loss_of_power", "resume_after_leader_power_loss"]);
        assert_eq!(candidates("power_loss", &names), names.join(", "));

        names.push("yy");
        let cut = "resume_after_leader_power_loss, loss_of_power, xx, xx, xx and 36 more";
        assert_eq!(candidates("Power_Loss", &names), cut);
        assert_eq!(candidates("", &names), "xx, xx, xx, xx, xx and 36 more");
    }
}
