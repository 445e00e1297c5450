//! Reads the paths of the changed files from a unified diff. Pure.

/// Text around the diffs, such as a commit message, is ignored. So are colours.
pub(super) fn files(text: &str) -> Result<Vec<String>, String> {
    let text = console::strip_ansi_codes(text);
    let mut files = Vec::new();
    let mut old_name = "";
    let mut path = None;
    let mut lines = (1_usize..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        if let Some(header) = line.strip_prefix("--- ") {
            old_name = file_name(header);
        } else if let Some(header) = line.strip_prefix("+++ ") {
            path = Some(without_prefix(old_name, file_name(header)));
        }
        let Some(path) = path.filter(|_| line.starts_with("@@")) else { continue };
        let (mut old, mut new) =
            lengths(line).ok_or_else(|| format!("line {number}: expected a header such as @@ -1,2 +1,3 @@"))?;

        // A line of a hunk may look like a header.
        while old > 0 || new > 0 {
            let short = || format!("line {number}: the hunk has fewer lines than its header says");
            let sign = match lines.next().ok_or_else(short)?.1.chars().next().unwrap_or(' ') {
                '\\' => continue,
                sign @ ('+' | '-' | ' ') => sign,
                _ => return Err(short()),
            };
            old = old.saturating_sub(u32::from(sign != '+'));
            new = new.saturating_sub(u32::from(sign != '-'));
        }
        files.push(path.to_string());
    }

    // A diff of renamed or binary files has no hunk.
    let has_only_headers = text.lines().any(|line| line.starts_with("diff --git ")) && !text.contains("@@ -");
    if files.is_empty() && !text.trim().is_empty() && !has_only_headers {
        return Err("expected a unified diff, as from `git diff`".to_string());
    }
    files.dedup();
    Ok(files)
}

fn file_name(header: &str) -> &str {
    header.split('\t').next().unwrap_or(header).trim().trim_matches('"')
}

/// The `new` name without its prefix: one of git's, or a first folder in which alone the two names differ.
fn without_prefix<'a>(old: &str, new: &'a str) -> &'a str {
    let Some((prefix, path)) = new.split_once('/') else { return new };
    let is_of_git = matches!(prefix, "a" | "b" | "c" | "i" | "o" | "w" | "1" | "2");
    let is_same_below = old.split_once('/').is_some_and(|(_, old_path)| old_path == path);
    if old != new && (is_of_git || is_same_below) { path } else { new }
}

/// The number of lines on both sides of a hunk.
fn lengths(header: &str) -> Option<(u32, u32)> {
    let length = |range: &str| range.split_once(',').map_or("1", |(_, length)| length).parse().ok();
    let (old, new) = header.strip_prefix("@@ -")?.split_once(" @@")?.0.split_once(" +")?;
    length(old).zip(length(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str =
        "# why\r\n--- a/f\r\n+++ b/f\t2026\r\n@@ -1,3 +1,3 @@ fn\r\n a\r\n-old\r\n+++ new\r\n\r\n-- \r\n";

    #[test]
    fn a_line_of_a_hunk_is_no_header() {
        assert_eq!(files(&format!("{PATCH}@@ -9 +9 @@\n-a\n+b\n")).unwrap(), ["f"]);
    }

    #[test]
    fn prefixes_and_colours_do_not_change_the_path() {
        for (old, new) in [("i/d/f", "w/d/f"), ("/dev/null", "i/d/f"), ("old/d/f", "new/d/f"), ("d/f", "d/f")] {
            let plain = format!("diff --git {old} {new}\n--- {old}\n+++ {new}\n@@ -0,0 +1 @@\n+a\n");
            for text in [plain.replace('\n', "\x1b[m\n\x1b[1m"), plain.clone()] {
                assert_eq!(files(&text).unwrap(), ["d/f"], "{text}");
            }
            assert!(files(&plain.replace('\n', "\n> ")).is_err());
        }
    }

    #[test]
    fn a_broken_patch_is_refused_with_its_line() {
        assert!(files(&PATCH.replace("+1,3", "+1,9")).unwrap_err().starts_with("line 4: the hunk has fewer"));
        assert!(files(&PATCH.replace("+1,3", "+1,x")).unwrap_err().starts_with("line 4: expected a header"));
        assert!(files("prose").is_err() && files("\n").unwrap().is_empty());
    }
}
