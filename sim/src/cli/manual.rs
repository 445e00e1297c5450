//! `sim help`: prints the help of a command, or a page of the manual.

use clap::Args;

use super::{Ended, Failure, grammar, say};
use crate::outcome::Outcome;
use crate::outcome::help::{self, topic};
use crate::text::{command, one_of};

#[derive(Debug, Args)]
pub(super) struct Help {
    /// A command, or a page of the manual [default: list both].
    topic: Option<String>,
    /// Print only the section with this heading.
    section: Vec<String>,
}

impl Help {
    /// `pages` has the path and the text of each page.
    pub(super) fn run(self, pages: &[(&str, &str)]) -> Ended {
        let mut grammar = grammar();
        grammar.build();
        let Some(named) = &self.topic else {
            let _ = grammar.print_long_help();
            say(format!("\nPages of the manual, for `{}`:", command(&["help", "TOPIC"])));
            for (path, text) in pages {
                say(format!(
                    "  {:14}{}",
                    topic(path).0,
                    text.lines().next().unwrap_or_default().trim_matches(['#', ' '])
                ));
            }
            return Ok(Outcome::Pass);
        };
        if let Some(command) = grammar.find_subcommand_mut(named) {
            let _ = command.print_long_help();
            return Ok(Outcome::Pass);
        }

        // A link of the manual names a topic too.
        let (name, linked) = topic(named);
        let topics = Vec::from_iter(pages.iter().map(|(path, _)| topic(path).0));
        let Some(at) = topics.iter().position(|topic| topic.eq_ignore_ascii_case(name)) else {
            let known = Vec::from_iter(topics.iter().copied().chain(grammar.get_subcommands().map(|it| it.get_name())));
            let wrong = one_of("a command or a page", name, &known);
            return Err(Failure::usage(format!("{wrong} (`{}` lists all)", command(&["help"]))));
        };
        let lines = lines(pages[at].1, &topics);
        let wanted = anchor(&format!("{linked} {}", self.section.join(" ")));
        let shown = if wanted.is_empty() { &lines[..] } else { section(&lines, &wanted).map_err(Failure::usage)? };
        say(Vec::from_iter(shown.iter().map(|line| line.text.as_str())).join("\n").trim_end());
        Ok(Outcome::Pass)
    }
}

struct Line {
    text: String,
    /// The level of a heading, from 1. Other lines have 0.
    level: usize,
}

/// The page for a terminal: without the markers of tests, and with a command for each link to one of the `topics`.
fn lines(page: &str, topics: &[&str]) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if is_code {
            lines.push(Line { text: line.to_string(), level: 0 });
        } else if !(line.starts_with("<!--") && line.ends_with("-->")) {
            let level = line.len() - line.trim_start_matches('#').len();
            lines.push(Line { text: without_links(line, topics), level });
        }
    }
    lines
}

fn without_links(line: &str, topics: &[&str]) -> String {
    let first_link = || {
        let (start, end) = line.split_once("](")?;
        Some((start.rsplit_once('[')?, end.split_once(')')?))
    };
    let Some(((before, words), (link, after))) = first_link() else { return line.to_string() };
    let place = if link.contains("://") {
        format!(" ({link})")
    } else if link.contains(".md") && topics.contains(&topic(link).0) {
        format!(" ({})", help::command(link))
    } else {
        String::new()
    };
    format!("{}{words}{place}{}", before.trim_end_matches('!'), without_links(after, topics))
}

/// The lines from the heading with this anchor to the next one that is not below it.
fn section<'a>(lines: &'a [Line], wanted: &str) -> Result<&'a [Line], String> {
    let Some(start) = lines.iter().position(|line| line.level > 0 && anchor(&line.text) == wanted) else {
        let anchors = Vec::from_iter(lines.iter().filter(|line| line.level > 1).map(|line| anchor(&line.text)));
        return Err(one_of("a section", wanted, &Vec::from_iter(anchors.iter().map(String::as_str))));
    };
    let body = lines[start + 1..].iter().take_while(|line| line.level == 0 || line.level > lines[start].level);
    Ok(&lines[start..=start + body.count()])
}

/// A heading as a link names it.
fn anchor(heading: &str) -> String {
    heading.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "").trim().to_lowercase().replace(' ', "-")
}
