//! Quoted scenarios are valid, quoted files equal the real ones, and shell commands have no comments.

use crate::page::{Block, Page, read, root, without_snapshot_header};

/// Tables that only a node's configuration, a Cargo manifest or the list of known failures has.
const OTHER_TOML: [&str; 6] = ["[[failure]]", "[nodes]", "[brokers.", "[options]", "[dependencies]", "[patch."];

/// The table and the view that a fragment of a scenario may refer to.
const FRAGMENT_SQL: &str = r#"sql = """
CREATE TABLE flights (origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3), dep_delay INT,
    PRIMARY KEY (origin, carrier, flight), TIME INDEX (sched_dep)) WITH (regions = 2);
CREATE MATERIALIZED VIEW delays AS SELECT carrier, count(*) AS flights FROM flights GROUP BY carrier;
"""
"#;

/// The block as a whole scenario; none if it is another kind of text, or if `projects` runs it.
fn scenario(block: &Block) -> Option<String> {
    let has_line = |start: &str| block.text.lines().any(|line| line.starts_with(start));
    if block.language != "toml" || block.is_project_file() || OTHER_TOML.into_iter().any(has_line) {
        return None;
    }
    if has_line("title = ") || has_line("sql = ") && block.text.starts_with("# ") {
        return Some(block.text.clone());
    }
    Some(format!("# Goal: an example.\n{FRAGMENT_SQL}{}", block.text))
}

#[test]
fn every_quoted_scenario_is_valid() {
    let (mut checked, mut problems) = (0, Vec::new());
    for page in Page::all() {
        for block in page.blocks() {
            let Some(text) = scenario(&block) else { continue };
            let shown = format!("{}, block at line {}", page.name, block.line);
            let parsed = sim::internal::Scenario::parse(&text, &shown, "example", &root().join("scenarios"));
            // `parse` refuses a valid file that a released `Scenario` cannot hold.
            let is_too_new = |found: &String| found.ends_with("use `sweep::written`");
            problems.extend(parsed.err().map(|found| found.to_string()).filter(|found| !is_too_new(found)));
            checked += 1;
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(checked > 0, "no scenario was found");
}

#[test]
fn every_quoted_file_equals_the_real_one() {
    let mut checked = 0;
    for page in Page::all() {
        for block in page.blocks() {
            let Some(("file", path)) = block.label() else { continue };
            let file = read(path);
            assert_eq!(block.text.trim(), without_snapshot_header(&file).trim(), "{}:{}", page.name, block.line);
            checked += 1;
        }
    }
    assert!(checked > 0, "no quoted file was found");
}

/// Whether a word of the line starts with `#`, outside quotes.
fn has_comment(line: &str) -> bool {
    let mut open_quote = None;
    let mut previous = ' ';
    for letter in line.chars() {
        match open_quote {
            None if letter == '#' && previous.is_whitespace() => return true,
            None if letter == '"' || letter == '\'' => open_quote = Some(letter),
            Some(quote) if letter == quote => open_quote = None,
            _ => {}
        }
        previous = letter;
    }
    false
}

/// The numbers of the lines that have a comment, in the page's `sh` blocks. Unlike `Page::blocks`, it reads those in lists too.
fn shell_comments(page: &Page) -> Vec<usize> {
    let mut found = Vec::new();
    let mut is_shell = false;
    for (index, line) in page.text.lines().enumerate() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            is_shell = language == "sh";
        } else if is_shell && has_comment(line) {
            found.push(index + 1);
        }
    }
    found
}

/// An interactive zsh has no comments by default, so it passes a pasted one to the command as arguments.
#[test]
fn no_shell_command_has_a_comment() {
    let mut found = Vec::new();
    for page in Page::all() {
        for line in shell_comments(&page) {
            found.push(format!("{}:{line}", page.name));
        }
    }
    assert!(found.is_empty(), "move these comments into the text of their pages:\n{}", found.join("\n"));
}

#[test]
fn a_shell_comment_is_found_unless_it_is_quoted() {
    let text = "```sh\n# a\nls # b\ngrep ' # c' d#e\n```\n# Heading\n   ```sh\n   ls 'f' # g\n   ```\n";
    let page = Page { name: "x.md".to_string(), text: text.to_string() };
    assert_eq!(shell_comments(&page), [2, 3, 8]);
}
