//! What a sweep came to, for the browser: `index.html` of a run directory, or a page of many. It needs nothing else but the
//! timelines that it links to. Of each kind of failure it has one example, so that it is small however many seeds there are.

use std::collections::BTreeMap;
use std::fs;
use std::path::{self, Component, Path, PathBuf};

use serde_json::{Value, json};

use super::directory::RunFile;
use super::faults;
use super::summary::Summary;
use super::timeline::{TIMELINE, in_a_page};
use super::totals::Done;

/// The page of a run directory.
pub(crate) const INDEX: &str = "index.html";
const PAGE: &str = include_str!("index.html");
const REPLAY_SCRIPT: &str = include_str!("replay.js");
/// What stands in the page where the sweep goes.
const HERE: &str = "{{sweep}}";
/// The faults of a failure take at most this many lines. Its timeline lists all.
const FAULT_LINES: usize = 8;

/// Where the timelines are, by scenario and by the rest of the directory's name: the seed, and the faults of an exploration.
type Timelines = BTreeMap<String, BTreeMap<String, PathBuf>>;

/// Writes the page of a sweep to `page`. Its files are in the run directories `parts`.
pub(crate) fn write_page(
    page: &Path,
    parts: &[&Path],
    run: &RunFile,
    summary: &Summary,
    wall_ms: u64,
) -> Result<(), String> {
    let data = data(run, summary, wall_ms, &timelines(page, parts));
    let text = PAGE.replacen("{{replay}}", REPLAY_SCRIPT, 1).replacen(HERE, &in_a_page(&data.to_string()), 1);
    fs::write(page, text).map_err(|err| format!("{} cannot be written: {err}", page.display()))
}

/// The timelines in `parts`: their paths as seen from the folder of `page`, so that both can be moved together.
fn timelines(page: &Path, parts: &[&Path]) -> Timelines {
    let folder = path::absolute(page).ok().and_then(|page| fs::canonicalize(page.parent()?).ok()).unwrap_or_default();
    let mut found = Timelines::new();
    for entry in parts.iter().flat_map(fs::read_dir).flatten().flatten() {
        let name = entry.file_name();
        let Some((scenario, seed)) = name.to_str().and_then(|name| name.rsplit_once('@')) else { continue };
        if seed.starts_with(|c: char| c.is_ascii_digit())
            && let Ok(timeline) = fs::canonicalize(entry.path().join(TIMELINE))
        {
            let link = relative(&timeline, &folder);
            found.entry(scenario.to_string()).or_default().insert(seed.to_string(), link);
        }
    }
    found
}

/// The way from `folder` to `path`. Both are canonical.
fn relative(path: &Path, folder: &Path) -> PathBuf {
    let shared = path.components().zip(folder.components()).take_while(|(one, other)| one == other).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(path.components().skip(shared)).collect()
}

fn data(run: &RunFile, full: &Summary, wall_ms: u64, timelines: &Timelines) -> Value {
    let summary = full.all();
    let failure = |(done, count): &(Done, u64)| {
        let report = &done.report;
        let failure = report.failure.clone().unwrap_or_default();
        let name = done.directory.as_deref().and_then(|directory| directory.file_name()?.to_str()?.rsplit_once('@'));
        json!({
            "outcome": report.outcome,
            "signature": report.signature,
            "what": failure.what,
            "evidence": failure.evidence,
            "stall": failure.stall,
            "history": failure.history.as_ref().map(|history| [&history.item, &history.verdict]),
            "faults": faults::lines(report, FAULT_LINES),
            "scenario": done.scenario,
            "seed": done.seed,
            "run": name.map(|(_, run)| run),
            "cell": done.cell,
            "at_ms": failure.at_ms,
            "count": count,
            "replay": done.replay,
        })
    };
    let scenario = |(name, of): (&String, &super::totals::OfScenario)| json!({ "name": name, "outcomes": of.outcomes, "cpu_ms": of.cpu_ms });
    let exemption = |((scenario, oracle), exemption): (&(String, String), &super::totals::Exemption)| {
        let needed = json!([exemption.needed, exemption.seeds]);
        json!({ "scenario": scenario, "oracle": oracle, "reason": exemption.reason, "needed": needed })
    };
    json!({
        "command": run.command,
        "build": run.build,
        "commit": run.commit,
        "seedbed": full.seedbed,
        "interrupted": run.interrupted,
        "outcome": full.worst(),
        "gaps": summary.gaps,
        "notes": full.notes(),
        "resumes": full.resumes.lines(),
        "seeds": summary.seeds,
        "outcomes": summary.outcomes,
        "wall_ms": wall_ms,
        "cpu_ms": summary.cpu_ms,
        "virtual_ms": summary.virtual_ms,
        "rows": summary.rows,
        "peak_memory_kb": summary.peak_memory_kb,
        "failures": full.totals.worst_first().into_iter().map(failure).collect::<Vec<_>>(),
        "headline": full.headline(),
        "known": full.met().map(|(entry, first)| (entry, failure(first))).collect::<Vec<_>>(),
        "expiries": full.stale_entries(),
        "findings": full.findings(),
        "skips": full.shares(),
        "checks": full.ledger.lines(),
        "unlisted": full.totals.unlisted,
        "scenarios": summary.scenarios.iter().map(scenario).collect::<Vec<_>>(),
        "exemptions": summary.exemptions.iter().map(exemption).collect::<Vec<_>>(),
        "cells": summary.cells,
        "marks": summary.marks,
        "oracles": summary.oracles,
        "effects": summary.effects,
        "coverage": summary.coverage.json(),
        "search": super::search::lines(&summary.explored, &summary.hunted),
        "timelines": timelines,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::outcome::report::Report;
    use crate::report::totals::Totals;

    fn run() -> RunFile {
        RunFile {
            v: 1,
            part: None,
            command: "cargo sim run --seeds 1..9".into(),
            build: "b".into(),
            commit: "c".into(),
            interrupted: false,
            summary: None,
        }
    }

    fn done(seed: u64, outcome: Outcome, signature: &str) -> Done {
        Done {
            scenario: format!("scenario_{}", seed % 40),
            file: "x.toml".into(),
            seed,
            cell: None,
            report: Report::failed(outcome, signature, format!("{signature}</script>")),
            directory: None,
            replay: format!("cargo sim replay x --seed {seed}"),
        }
    }

    #[test]
    fn the_page_has_what_the_sweep_came_to_and_links_what_is_there() {
        let directory = tempfile::tempdir().unwrap();
        let kept = directory.path().join("scenario_3@3");
        fs::create_dir(&kept).unwrap();
        fs::write(kept.join(TIMELINE), "").unwrap();
        fs::create_dir(directory.path().join("scenario_3@4")).unwrap();
        let mut summary = Totals::default();
        summary.add(done(2, Outcome::Pass, ""));
        summary.add(done(3, Outcome::Safety, "clients: lost"));
        let page = directory.path().join(INDEX);
        write_page(&page, &[directory.path()], &run(), &summary.into(), 1_000).unwrap();
        let page = fs::read_to_string(page).unwrap();
        assert!(!page.contains(HERE) && !page.contains("lost</script>"), "{page}");
        let (_, json) = page.split_once("id=\"sweep\">").unwrap();
        let data: Value = serde_json::from_str(json.split_once("</script>").unwrap().0).unwrap();
        assert_eq!(data["failures"][0]["what"], "clients: lost</script>");
        assert_eq!(data["timelines"], json!({ "scenario_3": { "3": "scenario_3@3/timeline.html" } }));
        assert_eq!(data["scenarios"][0], json!({ "name": "scenario_2", "outcomes": { "pass": 1 }, "cpu_ms": 0 }));
    }

    #[test]
    fn a_link_is_relative_wherever_its_target_is() {
        for (path, folder, link) in
            [("/a/b/x", "/a", "b/x"), ("/a/parts/x", "/a/b/c", "../../parts/x"), ("/ab/x", "/a", "../ab/x")]
        {
            assert_eq!(relative(Path::new(path), Path::new(folder)), Path::new(link));
        }
    }

    #[test]
    fn the_worst_failure_is_first_however_rare_it_is() {
        let mut summary = Totals::default();
        for (outcome, signature, seeds) in [
            (Outcome::Vacuous, "a", 9),
            (Outcome::Snapshot, "b", 2),
            (Outcome::Snapshot, "c", 3),
            (Outcome::Panic, "d", 1),
        ] {
            (0..seeds).for_each(|seed| summary.add(done(seed, outcome, signature)));
        }
        let order: String = summary.worst_first().iter().map(|(done, _)| done.report.signature.as_str()).collect();
        assert_eq!(order, "dcba");
    }

    #[test]
    fn ten_thousand_seeds_make_a_small_page() {
        let directory = tempfile::tempdir().unwrap();
        let mut summary = Totals::default();
        for seed in 0..10_000 {
            let outcome = if seed % 10 == 0 { Outcome::Panic } else { Outcome::Pass };
            summary.add(done(seed, outcome, &format!("panic {}", seed % 1_000)));
        }
        let page = directory.path().join(INDEX);
        write_page(&page, &[directory.path()], &run(), &summary.into(), 1_000).unwrap();
        let bytes = fs::metadata(page).unwrap().len();
        assert!(bytes < 100_000, "{bytes} bytes");
    }
}
