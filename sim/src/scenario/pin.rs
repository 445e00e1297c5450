//! Adds a pinned seed to the text of a scenario, and keeps its comments and layout. Pure.

use toml::de::{DeTable, DeValue};

/// The text with `seed` at the end of its `seeds`.
pub(crate) fn with_seed(text: &str, seed: u64) -> Result<String, String> {
    if let Some(rest) = text.strip_prefix('\u{feff}') {
        return Ok(format!("\u{feff}{}", with_seed(rest, seed)?));
    }
    let insert = |at: usize, new: &str| [&text[..at], new, &text[at..]].concat();
    if let Some((at, separator)) = end_of_seeds(text)? {
        return Ok(insert(at, &format!("{separator}{seed}")));
    }

    // Signatures name lines, so the key goes last unless it would belong to a table there.
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let key = format!("seeds = [{seed}]{newline}");
    let appended = [text, if text.ends_with('\n') { "" } else { newline }, &key].concat();
    if matches!(end_of_seeds(&appended), Ok(Some(_))) {
        return Ok(appended);
    }

    // Nor does a line move if the key takes an empty one above the first table.
    let start = end_of_first_comment(text);
    let mut at = start;
    for line in text[start..].split_inclusive('\n').take_while(|line| !line.starts_with('[')) {
        if line.trim().is_empty() {
            let filled = [&text[..at], &key, &text[at + line.len()..]].concat();
            if matches!(end_of_seeds(&filled), Ok(Some(_))) {
                return Ok(filled);
            }
        }
        at += line.len();
    }
    Ok(insert(start, &key))
}

/// Where the next item of `seeds` goes, and what precedes it. None without that key.
fn end_of_seeds(text: &str) -> Result<Option<(usize, &'static str)>, String> {
    let root = DeTable::parse(text).map_err(|err| err.message().to_string())?.into_inner();
    let Some((_, seeds)) = root.iter().find(|(name, _)| name.get_ref() == "seeds") else { return Ok(None) };
    let DeValue::Array(items) = seeds.get_ref() else { return Err("`seeds` is not a list".to_string()) };
    Ok(Some(items.last().map_or((seeds.span().start + 1, ""), |last| (last.span().end, ", "))))
}

fn end_of_first_comment(text: &str) -> usize {
    let lines = text.split_inclusive('\n');
    let above = lines.take_while(|line| line.trim().is_empty() || line.trim_start().starts_with("#:schema"));
    let start: usize = above.map(str::len).sum();
    let comment = text[start..].split_inclusive('\n').take_while(|line| line.trim_start().starts_with('#'));
    start + comment.map(str::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_seed_is_added() {
        for (old, new) in [
            ("# A.\nsql = 'seeds = [1]'", "# A.\nsql = 'seeds = [1]'\nseeds = [7]\n"),
            ("\u{feff}# Ä.\r\n\r\n# B.\r\n[expect]\r\n", "\u{feff}# Ä.\r\nseeds = [7]\r\n# B.\r\n[expect]\r\n"),
            ("#:schema x\n\n# A.\n[expect]\n", "#:schema x\n\n# A.\nseeds = [7]\n[expect]\n"),
            ("seeds = [] # none\n", "seeds = [7] # none\n"),
            ("'seeds' = [\n  1,\n]\n", "'seeds' = [\n  1, 7,\n]\n"),
        ] {
            assert_eq!(with_seed(old, 7).unwrap(), new);
        }
    }
}
