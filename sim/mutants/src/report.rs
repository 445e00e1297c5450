//! The result of a measurement as text, and the list of equivalent mutants. Pure.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

use crate::mutant::Mutant;
use crate::search::Verdict;

/// The ids in the list of equivalent mutants. Each needs a reason.
pub fn equivalent(list: &str) -> Result<BTreeSet<&str>> {
    let mut ids = BTreeSet::new();
    for (number, line) in (1..).zip(list.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        match line.split_once(char::is_whitespace) {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some((id, _)) if id.len() == 10 && u64::from_str_radix(id, 16).is_ok() => drop(ids.insert(id)),
            _ => bail!("line {number}: expected a mutant's id and a reason"),
        }
    }
    Ok(ids)
}

/// `0a1b2c3d4e engine/src/log/mod.rs:12 Log::open: == to != in ..`
pub fn describe(mutant: &Mutant) -> String {
    format!("{} {}:{} {}: {}", mutant.id, mutant.file, mutant.lines.start(), mutant.function, mutant.change)
}

/// What became of one mutant.
pub fn outcome(verdict: &Verdict, is_equivalent: bool) -> String {
    match (&verdict.found, is_equivalent) {
        (Some((ms, signature)), false) => format!("found after {:.1} s: {signature}", *ms as f64 / 1000.0),
        (Some(_), true) => format!("WRONGLY LISTED as equivalent, {}", outcome(verdict, false)),
        (None, true) => "equivalent".to_string(),
        (None, false) if verdict.runs == 0 => "MISSED, never reached".to_string(),
        (None, false) => format!("MISSED, runs that reached it: {}", verdict.runs),
    }
}

/// The totals of verdicts, each with whether its mutant is listed as equivalent. Only a budget makes times count.
pub fn totals(verdicts: &[(Verdict, bool)], budget_ms: Option<u64>) -> String {
    let counted = verdicts.iter().filter(|(verdict, is_equivalent)| verdict.found.is_some() || !is_equivalent);
    let times: Vec<u64> = counted.clone().filter_map(|(verdict, _)| Some(verdict.found.as_ref()?.0)).collect();
    let unreached = counted.clone().filter(|(verdict, _)| verdict.runs == 0).count();
    let counted = counted.count();
    let sooner = [3, 10, 30, 60]
        .into_iter()
        .filter(|seconds| Some(seconds * 1000) < budget_ms)
        .map(|seconds| format!(", {} within {seconds} s", times.iter().filter(|ms| **ms <= seconds * 1000).count()));
    format!(
        "found {} of {counted} ({} %){}{}; {unreached} never reached; {} more listed as equivalent",
        times.len(),
        times.len() * 100 / counted.max(1),
        budget_ms.map(|ms| format!(" within {} CPU s", ms / 1000)).unwrap_or_default(),
        sooner.collect::<String>(),
        verdicts.len() - counted,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_equivalent_mutant_needs_a_reason() {
        equivalent(include_str!("../equivalent.txt")).unwrap();
        assert_eq!(equivalent("# a\n\n0123456789 a capacity\n").unwrap(), ["0123456789"].into());
        for list in ["\n0123456789 ", "\na capacity"] {
            assert!(equivalent(list).unwrap_err().to_string().starts_with("line 2"));
        }
    }

    #[test]
    fn an_unreached_mutant_is_a_miss_and_a_found_one_is_not_equivalent() {
        let found = |ms| Verdict { found: Some((ms, String::new())), runs: 1 };
        let verdicts =
            [(found(900), false), (found(4_000), true), (Verdict::default(), false), (Verdict::default(), true)];
        let expected =
            "found 2 of 3 (66 %) within 10 CPU s, 1 within 3 s; 1 never reached; 1 more listed as equivalent";
        assert_eq!(totals(&verdicts, Some(10_000)), expected);
    }

    #[test]
    fn a_mutant_counts_if_the_scenarios_or_the_hunt_find_it() {
        let found = Verdict { found: Some((900_000, String::new())), runs: 1 };
        let (reached, unreached) = (Verdict { found: None, runs: 2 }, Verdict::default());
        let pairs = [(&found, &reached), (&unreached, &found), (&unreached, &reached), (&unreached, &unreached)];
        let both = pairs.map(|(one, other)| (one.or(other), false));
        assert_eq!(totals(&both, None), "found 2 of 4 (50 %); 1 never reached; 0 more listed as equivalent");
    }
}
