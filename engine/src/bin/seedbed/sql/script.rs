//! Splits a script at the semicolons outside quotes and comments.
//!
//! It does not use the parser's tokenizer, whose tokens take a hundred times the memory of a large script.

/// The statements of `script`, as slices of it. Comments between statements are left out. A quote or comment that is
/// never closed becomes part of the last statement, so the parser reports it.
pub fn split_statements(script: &str) -> Vec<&str> {
    let mut statements = Vec::new();
    let (mut start, mut at) = (None, 0);
    while at < script.len() {
        let (token, len) = next_token(&script[at..]);
        match token {
            Token::Semicolon => statements.extend(start.take().map(|start| &script[start..at])),
            Token::Text => start = start.or(Some(at)),
            Token::Blank => {}
        }
        at += len;
    }
    statements.extend(start.map(|start| &script[start..]));
    statements
}

enum Token {
    Semicolon,
    /// White space or a comment.
    Blank,
    Text,
}

/// The token at the start of `text`, which is not empty, and its length.
fn next_token(text: &str) -> (Token, usize) {
    // The length up to and including the first `end` after `from`.
    let through = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    let first = text.chars().next().unwrap_or_default();
    match text.as_bytes() {
        [b';', ..] => (Token::Semicolon, 1),
        [b'-', b'-', ..] => (Token::Blank, text.find(['\n', '\r']).unwrap_or(text.len())),
        [b'/', b'*', ..] => comment_len(text.as_bytes()).map_or((Token::Text, text.len()), |len| (Token::Blank, len)),
        // A doubled quote reads as two adjacent strings.
        [b'\'' | b'"' | b'`', ..] => (Token::Text, through(1, &text[..1])),
        [b'e' | b'E', b'\'', ..] => (Token::Text, escaped_len(text.as_bytes())),
        [b'$', ..] => {
            let tag = 1 + text[1..].find(|c| !is_word(c)).unwrap_or(text.len() - 1);
            (Token::Text, if text[tag..].starts_with('$') { through(tag + 1, &text[..=tag]) } else { tag })
        }
        _ if first.is_whitespace() => (Token::Blank, first.len_utf8()),
        _ if is_word(first) => (Token::Text, text.find(|c| !is_word(c) && c != '$').unwrap_or(text.len())),
        _ => (Token::Text, first.len_utf8()),
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The length of `/* .. */`, which may be nested. None if it is not closed.
fn comment_len(text: &[u8]) -> Option<usize> {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 {
        (depth, at) = match text.get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}

/// The length of `E'..'`, in which a backslash escapes a quote.
fn escaped_len(text: &[u8]) -> usize {
    let mut at = 2;
    loop {
        at += match &text[at..] {
            [] => return at,
            [b'\\', _, ..] | [b'\'', b'\'', ..] => 2,
            [b'\'', ..] => return at + 1,
            _ => 1,
        };
    }
}
