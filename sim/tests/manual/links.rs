//! The links of pages and of messages resolve, `sim help` finds each topic, and the README lists every page.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::page::{Page, files, root};

/// The targets of the page's relative links and images, with their lines.
fn links(page: &Page) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (line, text) in page.prose() {
        let without_code: String = text.split('`').step_by(2).collect();
        let targets = without_code.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        links.extend(targets.filter(|target| !target.contains("://")).map(|target| (line, target.to_string())));
    }
    links
}

/// The anchors that GitHub gives to the page's headings.
fn anchors(page: &Page) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let kept = heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    page.prose().filter(|(_, text)| text.starts_with('#')).map(|(_, text)| anchor(text)).collect()
}

fn resolve(page: &Page, path: &str) -> PathBuf {
    root().join(Path::new(&page.name).with_file_name(path))
}

fn broken_links(page: &Page) -> Vec<String> {
    let resolves = |target: &str| match target.split_once('#') {
        None => resolve(page, target).exists(),
        Some(("", anchor)) => anchors(page).contains(anchor),
        Some((path, anchor)) => std::fs::read_to_string(resolve(page, path))
            .is_ok_and(|text| anchors(&Page { name: path.to_string(), text }).contains(anchor)),
    };
    let broken = links(page).into_iter().filter(|(_, target)| !resolves(target));
    broken.map(|(line, target)| format!("{}:{line}: {target}", page.name)).collect()
}

#[test]
fn every_relative_link_resolves() {
    let broken: Vec<String> = Page::all().iter().flat_map(broken_links).collect();
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn a_missing_file_or_anchor_is_found() {
    let text = "# The `sim` tool, v2\n[a](#the-sim-tool-v2) [b](docs/oracles.md#stalls) [`c`](src) `[d](code)`\n\
                ```\n# Comment [e](block)\n```\n[f](#comment) ![g](no.png) [h](../README.md#no) [i](https://x.y)\n";
    let broken = broken_links(&Page { name: "sim/x.md".to_string(), text: text.to_string() });
    assert_eq!(broken, ["sim/x.md:6: #comment", "sim/x.md:6: no.png", "sim/x.md:6: ../README.md#no"]);
}

/// The pages that a user reads with `sim help`.
fn manual() -> Vec<Page> {
    let is_of_manual =
        |page: &Page| ["engine/docs", "sim/docs", "sim/world"].iter().any(|it| page.name.starts_with(it));
    Page::all().into_iter().filter(is_of_manual).collect()
}

#[test]
fn the_readmes_table_lists_every_page() {
    let mut index = Page::read("README.md");
    index.text = index.text.lines().filter(|line| line.starts_with('|')).collect::<Vec<_>>().join("\n");
    let listed: Vec<PathBuf> = links(&index).iter().map(|(_, target)| resolve(&index, target)).collect();
    let names = manual().into_iter().map(|page| page.name);
    let unlisted: Vec<String> = names.filter(|name| !listed.contains(&root().join(name))).collect();
    assert!(unlisted.is_empty(), "no table of README.md lists {unlisted:?}");
}

#[test]
fn sim_help_finds_each_page_and_each_topic_that_a_text_names() {
    let mut topics = BTreeSet::from_iter(manual().into_iter().map(|page| page.name));
    let mut texts = Vec::from_iter(manual().into_iter().chain([Page::read("README.md")]).map(|page| page.text));
    let sources = ["sim/src/**/*.rs", "sim/template/**/*"].into_iter().flat_map(files);
    texts.extend(sources.filter_map(|path| std::fs::read_to_string(path).ok()));
    for text in &texts {
        let named = text.split("`sim help ").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0));
        // The others are placeholders, such as `TOPIC` and `{page}`.
        let is_literal = |words: &&str| words.chars().all(|c| c.is_ascii_lowercase() || " -_".contains(c));
        topics.extend(named.filter(is_literal).map(String::from));
    }
    assert!(topics.contains("ci"), "no command was found");

    for topic in topics {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).arg("help").args(topic.split(' ')).output().unwrap();
        assert!(output.status.success(), "sim help {topic}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// `every_relative_link_resolves` checks that these modules exist.
#[test]
fn each_oracle_has_modules_to_suspect() {
    let page = Page::read("sim/docs/oracles.md");
    for oracle in sim::internal::ORACLES {
        let start = format!("| `{oracle}`");
        let has_row = page.text.lines().any(|row| row.starts_with(&start) && row.contains("](../../engine/src/"));
        assert!(has_row, "{} names no module for {oracle}", page.name);
    }
}

#[test]
fn every_page_that_the_simulators_code_names_exists_with_its_section() {
    let mut text = String::new();
    for path in files("sim/src/**/*.rs") {
        let code = std::fs::read_to_string(path).unwrap();
        let words = code.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c));
        for link in words.filter(|word| word.contains("/docs/") && word.contains(".md")) {
            text += &format!("[]({})\n", link.trim_end_matches('.'));
        }
    }
    assert!(text.contains("oracles.md#"), "no link was found");

    let broken = broken_links(&Page { name: "code".to_string(), text });
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}
