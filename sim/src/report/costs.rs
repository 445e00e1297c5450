//! The text of a cost snapshot: for each phase, the mean costs of some seeds. Pure.
//!
//! Costs differ between schedules. So a reviewed number stays while the new one is near it, and small changes add up
//! until they show.
//!
//! A reviewed file without the stored bytes stays so until it is deleted.

use std::collections::BTreeMap;

use crate::outcome::costs::{Cost, Phase};

/// A number stays within this factor.
const FACTOR: f64 = 1.4;
/// A number other than zero also stays within this difference, which is less than a doubling of any number.
const SLACK: f64 = 0.9;

/// `runs` have the same phases. `reviewed` is the text of the file, if there is one.
pub(crate) fn text(runs: &[Vec<Phase>], reviewed: &str) -> String {
    let reviewed = numbers(reviewed);
    let mut text = String::new();
    for (at, Phase { name, .. }) in runs.first().into_iter().flatten().enumerate() {
        text += &format!("phase {name}\n");
        // A reviewed phase without the stored bytes stays valid.
        let has_line = |(_, label): &(Cost, &str)| reviewed.contains_key(&(name.as_str(), *label));
        let shows_stored = Cost::STORED.iter().any(has_line) || !Cost::ALL.iter().any(has_line);
        let stored = if shows_stored { &Cost::STORED[..] } else { &[] };
        for &(cost, label) in Cost::ALL.iter().chain(&Cost::OF_SINKS).chain(stored) {
            let counts = runs.iter().filter_map(|phases| phases[at].costs.get(&cost).copied());
            let Some(sum) = counts.reduce(u64::saturating_add) else { continue };
            let mean = sum as f64 / runs.len() as f64;
            let kept = reviewed.get(&(name.as_str(), label)).copied().filter(|old| is_near(*old as f64, mean));
            text += &format!("{:>12} {label}\n", kept.unwrap_or(mean.round() as u64));
        }
    }
    text
}

fn is_near(old: f64, new: f64) -> bool {
    old > 0.0 && new > 0.0 && ((old - new).abs() <= SLACK || (old / FACTOR..=old * FACTOR).contains(&new))
}

/// By phase and label.
fn numbers(text: &str) -> BTreeMap<(&str, &str), u64> {
    let (mut numbers, mut phase) = (BTreeMap::new(), "");
    for (first, rest) in text.lines().filter_map(|line| line.trim().split_once(' ')) {
        match first.parse() {
            Ok(number) => _ = numbers.insert((phase, rest), number),
            Err(_) => phase = rest,
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(counts: &[u64]) -> Vec<Vec<Phase>> {
        let run = |count: &u64| {
            vec![Phase { name: "2 fills".into(), costs: Cost::ALL.map(|(cost, _)| (cost, *count)).into() }]
        };
        counts.iter().map(run).collect()
    }

    #[test]
    fn stored_bytes_are_shown_unless_the_reviewed_phase_lacks_them() {
        let earlier = text(&runs(&[7]), "");
        let mut runs = runs(&[7]);
        runs[0][0].costs.insert(Cost::SstBytes, 9);
        assert_eq!(text(&runs, &earlier), earlier);
        let new = text(&runs, "");
        assert_eq!(new, format!("{earlier}           9 bytes stored in SSTs\n"));
        assert_eq!(text(&runs, &new), new);
    }

    #[test]
    fn a_number_stays_while_the_mean_is_near_it() {
        for (old, new, shown) in [
            (100, [130, 148], 100),
            (100, [142, 142], 142),
            (100, [70, 70], 70),
            (1, [1, 2], 1),
            (1, [2, 2], 2),
            (0, [1, 1], 1),
            (1, [0, 0], 0),
        ] {
            let reviewed = text(&runs(&[old]), "").replace('\n', " \r\n");
            assert_eq!(text(&runs(&new), &reviewed), text(&runs(&[shown]), ""), "from {old} to {new:?}");
        }
    }
}
