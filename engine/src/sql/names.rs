//! What the writer of an unknown name may have meant.

use strsim::osa_distance;

/// The one of `known` that is nearest to `name`, if any is near enough to be a typo of it.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.to_lowercase();
    known
        .into_iter()
        .map(|known| (osa_distance(&name, &known.to_lowercase()), known))
        .filter(|(distance, known)| *distance <= 1 + known.chars().count() / 4)
        .min()
        .map(|(_, known)| known)
}

/// `; did you mean "x"?` where a known name is near, otherwise the known names.
pub fn suggest<'a>(name: &str, known: impl IntoIterator<Item = &'a str> + Clone) -> String {
    if let Some(nearest) = nearest(name, known.clone()) {
        return format!("; did you mean {nearest:?}?");
    }
    let known: Vec<&str> = known.into_iter().collect();
    if known.is_empty() { String::new() } else { format!("; there are: {}", known.join(", ")) }
}

/// A column's name without what does not count in a file's header: case, spaces and punctuation. `Order ID` is `order_id`.
pub fn folded_name(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// As [`suggest`], for an option or a setting. One that is no typo is likely another system's.
pub(crate) fn suggest_option<'a>(name: &str, known: impl IntoIterator<Item = &'a str> + Clone) -> String {
    let edit = if nearest(name, known.clone()).is_none() { "; remove it" } else { "" };
    format!("{edit}{}", suggest(name, known))
}

/// As [`nearest`], among so many names that only a single slip is likely a typo.
pub(super) fn mistyped<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known.into_iter().filter(|known| name.len() > 3 && osa_distance(name, known) == 1).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_finds_its_name() {
        assert_eq!(nearest("regoins", ["regions", "ttl"]), Some("regions"));
        assert_eq!(nearest("Carrier", ["origin", "carrier"]), Some("carrier"));
        assert_eq!(nearest("compression", ["regions", "ttl"]), None);
        assert_eq!(suggest("x", ["regions", "limit"]), "; there are: regions, limit");
        assert_eq!(mistyped("cuont", ["count", "cot"]), Some("count"));
    }
}
