//! How deep a statement may be: what is refused before anything recurses over its tree.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use crate::error::{Error, Invalid, Result};

/// How deep a statement may be. Operators make a tree as deep as their chain is long, and everything that walks the tree
/// recurses; what this lets through fits a stack of 16 MiB, also unoptimized (see `deep_statements_are_refused`).
const DEPTH: usize = 600;
/// What a parenthesis, a cast, IS, LIKE, a join or a UNION adds to the depth, where a plain word adds one: DataFusion needs
/// more stack for them.
const STEP: usize = 15;
/// How many of them may stand in each other.
pub(super) const NESTING: usize = DEPTH / STEP;
/// What a query by name adds to the depth of all behind it: each may read the one before it, and is put where it is read.
const NAMED: usize = 10;
/// How deep all queries by name may be together, and all steps behind `|>`: what they compute of each other becomes one expression.
const TOGETHER: usize = 1_600;
/// How many queries a statement may have with UNION, EXCEPT or INTERSECT between them, or behind `|>`.
const LINKS: usize = 64;

/// What was read of one level of parentheses or brackets, since the last comma.
#[derive(Default)]
struct Level {
    words: usize,
    /// The operand at hand: the parentheses in it, and what follows them.
    inner: usize,
    suffixes: usize,
    /// The deepest operand before it.
    operand: usize,
    /// The deepest of what stood before the comma.
    before: usize,
    /// The depth that queries by name add.
    named: usize,
    /// Whether this is between WITH and the query that it belongs to.
    is_with: bool,
    /// Whether it begins as a query; none: nothing was read.
    is_query: Option<bool>,
    /// Whether it is in the angle brackets of a type, as in `STRUCT<a INT, b INT>`.
    is_type: bool,
}

impl Level {
    fn depth(&self) -> usize {
        self.named + self.words + self.operand.max(self.inner + self.suffixes)
    }

    fn next_operand(&mut self) {
        self.operand = self.operand.max(self.inner + self.suffixes);
        (self.inner, self.suffixes) = (0, 0);
    }

    fn next_item(&mut self) {
        let (before, named) = (self.before.max(self.depth()), self.named);
        *self = Level {
            before,
            named,
            is_with: self.is_with,
            is_query: self.is_query,
            is_type: self.is_type,
            ..Level::default()
        };
    }

    fn word(&mut self, keyword: Keyword, previous: Option<&Token>) {
        match keyword {
            Keyword::AND | Keyword::OR => {
                self.next_operand();
                self.words += 1;
            }
            Keyword::JOIN | Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT => self.words += STEP,
            Keyword::WITH => self.is_with = true,
            // The query behind all names, which may be called like it, or WITH TIME ZONE.
            Keyword::SELECT | Keyword::VALUES | Keyword::ZONE => {
                let is_name = |word: &Word| !matches!(word.keyword, Keyword::AS | Keyword::TIME);
                self.is_with &= previous.is_none_or(|before| match before {
                    Token::Word(word) => is_name(word),
                    before => *before != Token::RParen,
                });
                self.words += 1;
            }
            Keyword::IS
            | Keyword::IN
            | Keyword::LIKE
            | Keyword::ILIKE
            | Keyword::SIMILAR
            | Keyword::BETWEEN
            | Keyword::COLLATE
            | Keyword::AT => self.suffixes += STEP,
            _ => self.words += 1,
        }
    }

    /// Back to `outer`.
    fn close(self, outer: Level) -> Level {
        let inside = self.before.max(self.depth()) + STEP;
        Level { inner: outer.inner.max(inside), ..outer }
    }
}

/// What was read of a statement.
#[derive(Default)]
struct Reader {
    level: Level,
    /// The levels that `level` stands in.
    outer: Vec<Level>,
    /// Queries with UNION or `|>` between them.
    links: usize,
    /// How deep all queries by name and all steps behind `|>` are together.
    together: usize,
}

/// Refuses what is too deep.
pub(super) fn limit(tokens: &[TokenWithSpan]) -> Result<()> {
    let mut read = Reader::default();
    let mut previous: Option<&Token> = None;
    for token in tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))) {
        read.token(&token.token, previous);
        read.check(token)?;
        previous = Some(&token.token);
    }
    // What is not closed is refused later; but what was parsed until then is a tree already.
    while let (false, Some(last)) = (read.outer.is_empty(), tokens.last()) {
        read.close();
        read.check(last)?;
    }
    Ok(())
}

impl Reader {
    fn token(&mut self, token: &Token, previous: Option<&Token>) {
        let level = &mut self.level;
        level.is_query.get_or_insert_with(|| begins_query(token));
        let follows = |keyword| matches!(previous, Some(Token::Word(word)) if word.keyword == keyword);
        // A comma ends an item only at its own level, so every kind of bracket opens one.
        match token {
            Token::LParen | Token::LBrace => self.outer.push(std::mem::take(level)),
            Token::LBracket => {
                level.suffixes += if follows(Keyword::ARRAY) { 0 } else { STEP };
                self.outer.push(std::mem::take(level));
            }
            Token::Lt if follows(Keyword::STRUCT) || follows(Keyword::ARRAY) => {
                self.outer.push(std::mem::replace(level, Level { is_type: true, ..Level::default() }));
            }
            Token::RParen | Token::RBrace | Token::RBracket => self.close(),
            Token::Gt if level.is_type => self.close(),
            Token::ShiftRight if level.is_type => {
                self.close();
                if self.level.is_type {
                    self.close();
                }
            }
            Token::VerticalBarRightAngleBracket => {
                self.links += 1;
                self.together += level.before.max(level.depth());
                level.next_item();
            }
            Token::Comma => level.next_item(),
            Token::DoubleColon => level.suffixes += STEP,
            Token::Word(word) => {
                self.links +=
                    usize::from(matches!(word.keyword, Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT));
                level.word(word.keyword, previous);
            }
            _ => level.words += 1,
        }
    }

    /// Behind the parenthesis that ends the level.
    fn close(&mut self) {
        let outer = self.outer.pop().unwrap_or_default();
        let level = std::mem::take(&mut self.level);
        let is_named = outer.is_with && level.is_query == Some(true);
        self.together += if is_named { level.before.max(level.depth()) } else { 0 };
        self.level = level.close(outer);
        self.level.named += if is_named { NAMED } else { 0 };
    }

    fn check(&self, at: &TokenWithSpan) -> Result<()> {
        if self.level.depth() <= DEPTH && self.links <= LINKS && self.together <= TOGETHER {
            return Ok(());
        }
        let message =
            format!("too many operators are nested or chained{}; write IN (..) or several statements", at.span.start);
        Err(Error::invalid(Invalid::Syntax, message))
    }
}

fn begins_query(token: &Token) -> bool {
    match token {
        Token::LParen => true,
        Token::Word(word) => {
            matches!(word.keyword, Keyword::SELECT | Keyword::WITH | Keyword::VALUES | Keyword::FROM | Keyword::TABLE)
        }
        _ => false,
    }
}
