//! Bound parameters: from PostgreSQL's formats to the tokens of a constant, which take the place of `$n`.
//!
//! Integers and texts become plain literals, so a prepared statement takes the same fast paths as one with
//! constants. The type of a constant follows from that of its parameter, so that all executions have the same columns.
//! So a `bigint` becomes a long literal such as `7L`, which is a BIGINT however small it is.
//!
//! A `numeric` is a DECIMAL even if it is whole. If the statement takes no DECIMAL there, as in `round(x, $1)`, all its
//! whole `numeric` parameters become integers. A binary infinity is the start of the year 1 or the end of 9999, because
//! asyncpg sends Python's `min` and `max` in that way.

use arrow::datatypes::DataType;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::failure::{Failure, Outcome};
use super::settings::boolean;
use super::types::WireType;
use super::value::EPOCH_DAYS;
use super::words::{Words, is_space, is_word};
use crate::error::Invalid;
use crate::sql::text::{DateTime, Number, hex, parse_bytea, print};
use crate::sql::{ParameterTypes, tokenize};

/// The type of a parameter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameter {
    pub oid: u32,
    /// The client named the type. Otherwise the parameter's context determines it, as that of a string literal.
    is_declared: bool,
    /// Its context is a BIGINT UNSIGNED, which is a `numeric` only on the wire.
    is_unsigned: bool,
    /// A value that does not fit the inferred type is text.
    may_be_text: bool,
}

/// The tokens of a constant.
pub(super) type Constant = Vec<Token>;

impl Parameter {
    /// A parameter of the type that the client has declared, or else of the type of its context, or else text.
    pub(crate) fn new(declared: Option<u32>, inferred: &ParameterTypes, number: usize) -> Parameter {
        let context = inferred.data_type(number);
        Parameter {
            oid: declared.unwrap_or(context.map_or(WireType::Text, WireType::of).oid()),
            is_declared: declared.is_some(),
            is_unsigned: declared.is_none() && context == Some(&DataType::UInt64),
            may_be_text: declared.is_none() && inferred.is_branch(number),
        }
    }

    /// NULL. If `is_typed`, it has the type of the parameter's other constants.
    pub(crate) fn null(self, is_typed: bool) -> Constant {
        use WireType::*;
        let null = Token::make_keyword("NULL");
        match WireType::from_oid(self.oid).filter(|_| is_typed) {
            None | Some(Text | Uuid) => vec![null],
            Some(Date | Time) if !self.is_declared => vec![null],
            Some(Int2) => cast(null, Int4.sql()),
            Some(Numeric) => cast(null, "DECIMAL(1, 0)"),
            Some(of) => cast(null, of.sql()),
        }
    }

    /// A NULL of the parameter's type, with which a statement is planned before it has values.
    pub(crate) fn sample(self) -> Constant {
        cast(Token::make_keyword("NULL"), WireType::from_oid(self.oid).unwrap_or(WireType::Text).sql())
    }

    /// The constant of a value of `$number`.
    pub(crate) fn constant(self, number: usize, bytes: &[u8], is_binary: bool) -> Outcome<Constant> {
        let Some(of) = WireType::from_oid(self.oid) else {
            let message = format!(
                "parameter ${number} has the type with OID {}, which is not supported; for an array, write IN ($1, $2, ..)",
                self.oid
            );
            return Err(Failure::invalid(Invalid::Unsupported, message));
        };
        // The value may be a secret, so the error does not quote it.
        let wrong =
            |state| Failure::new(state, Invalid::WrongType, format!("parameter ${number} is not a valid {}", of.sql()));
        let text = match (is_binary, of) {
            (true, WireType::Bytea) => return Ok(vec![Token::HexStringLiteral(hex(bytes))]),
            (false, _) | (true, WireType::Text) => String::from_utf8(bytes.to_vec())
                .map_err(|_| Failure::new("22021", Invalid::WrongType, format!("parameter ${number} is not UTF-8")))?,
            (true, _) => binary_as_text(of, bytes).ok_or_else(|| wrong("22P03"))?,
        };
        let as_text = self.may_be_text.then(|| vec![Token::SingleQuotedString(text.clone())]);
        self.of_text(of, text).or(as_text).ok_or_else(|| wrong("22P02"))
    }

    /// `constant` as an integer, if it is a whole `numeric`.
    pub(crate) fn as_integer(self, constant: &Constant) -> Option<Constant> {
        match &constant[..] {
            _ if self.oid != WireType::Numeric.oid() => None,
            [_, Token::LParen, Token::Number(digits, _) | Token::SingleQuotedString(digits), ..] => {
                digits.parse::<i64>().ok().and_then(|_| number(WireType::Int8, digits))
            }
            [_, Token::LParen, null, ..] if is_word(null, "NULL") => Some(cast(null.clone(), WireType::Int8.sql())),
            _ => None,
        }
    }

    fn of_text(self, of: WireType, text: String) -> Option<Constant> {
        use WireType::*;
        // Drivers send local time with its offset, and read the answer as local time. PostgreSQL ignores the offset.
        let text = match of {
            Date => DateTime::parse(&text).map(|written| written.day.to_string()).unwrap_or(text),
            Timestamp => DateTime::parse(&text).map(|written| written.local()).unwrap_or(text),
            _ => text,
        };
        Some(match of {
            Bool => vec![Token::make_keyword(if boolean(&text)? { "TRUE" } else { "FALSE" })],
            Numeric if !(self.is_unsigned && text.parse::<u64>().is_ok()) => {
                decimal(&text).or_else(|| number(of, text.trim()))?
            }
            Int2 | Int4 | Int8 | Float4 | Float8 | Numeric => number(of, text.trim())?,
            Bytea => vec![Token::HexStringLiteral(hex(&parse_bytea(&text)?))],
            Text | Uuid => vec![Token::SingleQuotedString(text)],
            Interval => cast(Token::SingleQuotedString(text), of.sql()),
            // COALESCE and subtraction take no string for a timestamp.
            Timestamp | TimestampTz if !self.is_declared => match DateTime::parse(&text).map(|time| time.places()) {
                Some(0..=6) => cast(Token::SingleQuotedString(text), of.sql()),
                Some(_) => cast(Token::SingleQuotedString(text), "TIMESTAMP(9)"),
                None => vec![Token::SingleQuotedString(text)],
            },
            _ if !self.is_declared => vec![Token::SingleQuotedString(text)],
            Date | Time | Timestamp | TimestampTz => cast(Token::SingleQuotedString(text), of.sql()),
        })
    }
}

/// The number of the parameter that `token` is.
pub(super) fn number_of(token: &Token) -> Option<usize> {
    let Token::Placeholder(name) = token else { return None };
    name.strip_prefix('$')?.parse::<u16>().ok().filter(|number| *number > 0).map(usize::from)
}

/// `tokens` with `constants[n - 1]` in place of each `$n`. The copies of the constants may have `most` bytes together.
pub(super) fn bind(tokens: &[TokenWithSpan], constants: &[Constant], most: usize) -> Outcome<Vec<TokenWithSpan>> {
    let (mut bound, mut bytes) = (Vec::with_capacity(tokens.len()), 0);
    let mut previous = &Token::EOF;
    for (at, written) in tokens.iter().enumerate() {
        let placed = |token: &Token| TokenWithSpan::new(token.clone(), written.span);
        match number_of(&written.token).and_then(|number| constants.get(number - 1)) {
            None => bound.push(written.clone()),
            Some(constant) => {
                bytes += constant.iter().map(length).sum::<usize>();
                if bytes > most {
                    return Err(Failure::limit(format!("the uses of the parameters have more than {most} bytes")));
                }
                // A count takes a whole `numeric` without its CAST.
                let constant = match &constant[..] {
                    [_, Token::LParen, count @ Token::Number(..), ..]
                        if is_word(previous, "LIMIT") || is_word(previous, "OFFSET") =>
                    {
                        std::slice::from_ref(count)
                    }
                    all => all,
                };
                // `-1::text` would negate a text.
                let is_bare = constant.first() != Some(&Token::Minus)
                    || matches!(previous, Token::LParen | Token::Comma | Token::Eq)
                        && Words(&tokens[at + 1..]).peek() != Some(&Token::DoubleColon);
                let (open, close) = ((!is_bare).then_some(Token::LParen), (!is_bare).then_some(Token::RParen));
                bound.extend(open.iter().chain(constant).chain(&close).map(placed));
            }
        }
        if !is_space(written) {
            previous = &written.token;
        }
    }
    Ok(bound)
}

/// The bytes that a token of a constant counts as.
pub(super) fn length(token: &Token) -> usize {
    match token {
        Token::SingleQuotedString(text) | Token::Number(text, _) => text.len(),
        Token::HexStringLiteral(digits) => digits.len() / 2,
        _ => 1,
    }
}

fn cast(value: Token, to: &str) -> Constant {
    let tokens = tokenize(&format!("CAST($1 AS {to})")).expect("the name of a type");
    tokens
        .into_iter()
        .map(|token| if number_of(&token.token).is_some() { value.clone() } else { token.token })
        .collect()
}

/// A `numeric` with all its digits. A whole one is a DECIMAL too: `7 / $1` must not be an integer division.
fn decimal(text: &str) -> Option<Constant> {
    let (plain, precision, scale) = Number::parse(text)?.decimal()?;
    let value =
        if plain.parse::<u64>().is_ok() { Token::Number(plain, false) } else { Token::SingleQuotedString(plain) };
    Some(cast(value, &format!("DECIMAL({precision}, {scale})")))
}

fn number(of: WireType, text: &str) -> Option<Constant> {
    text.parse::<f64>().ok()?;
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if matches!(of, WireType::Float4 | WireType::Float8)
        || !digits.starts_with(|first: char| first.is_ascii_digit() || first == '.')
    {
        let to = if of == WireType::Float4 { "REAL" } else { "DOUBLE" };
        return Some(cast(Token::SingleQuotedString(text.to_string()), to));
    }
    let sign = text.starts_with('-').then_some(Token::Minus);
    let is_long = !matches!(of, WireType::Int2 | WireType::Int4) && digits.bytes().all(|byte| byte.is_ascii_digit());
    Some(sign.into_iter().chain([Token::Number(digits.to_string(), is_long)]).collect())
}

/// The text form of a value in binary form.
fn binary_as_text(of: WireType, bytes: &[u8]) -> Option<String> {
    let int4 = |bytes: &[u8]| bytes.try_into().ok().map(i32::from_be_bytes);
    let int8 = |bytes: &[u8]| bytes.try_into().ok().map(i64::from_be_bytes);
    let mut text = String::new();
    match of {
        WireType::Bool => text = (<[u8; 1]>::try_from(bytes).ok()? != [0]).to_string(),
        WireType::Int2 => text = i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
        WireType::Int4 => text = int4(bytes)?.to_string(),
        WireType::Int8 => text = int8(bytes)?.to_string(),
        WireType::Float4 => text = format!("{:?}", f32::from_be_bytes(bytes.try_into().ok()?)),
        WireType::Float8 => text = format!("{:?}", f64::from_be_bytes(bytes.try_into().ok()?)),
        WireType::Numeric => text = numeric_as_text(bytes)?,
        // The engine has no infinite times. asyncpg sends them for the first and the last time that Python has.
        WireType::Date if int4(bytes)? == i32::MIN => text += "0001-01-01",
        WireType::Date if int4(bytes)? == i32::MAX => text += "9999-12-31",
        WireType::Timestamp | WireType::TimestampTz if int8(bytes)? == i64::MIN => text += "0001-01-01 00:00:00",
        WireType::Timestamp | WireType::TimestampTz if int8(bytes)? == i64::MAX => text += "9999-12-31 23:59:59.999999",
        WireType::Date => print::date(i64::from(int4(bytes)?) + EPOCH_DAYS, "", &mut text)?,
        WireType::Time => text = print::time(u64::try_from(int8(bytes)?).ok()?.checked_mul(1_000)?),
        WireType::Timestamp | WireType::TimestampTz => {
            let micros = i128::from(int8(bytes)?) + i128::from(EPOCH_DAYS) * 86_400_000_000;
            print::timestamp(micros * 1_000, "", &mut text)?;
        }
        WireType::Interval => {
            let (micros, days, months) = (int8(bytes.get(..8)?)?, int4(bytes.get(8..12)?)?, int4(bytes.get(12..)?)?);
            text = format!("{months} months {days} days {micros} microseconds");
        }
        WireType::Uuid => {
            let digits = hex(<&[u8; 16]>::try_from(bytes).ok()?);
            text = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-");
        }
        WireType::Bytea | WireType::Text => return None,
    }
    Some(text)
}

fn numeric_as_text(bytes: &[u8]) -> Option<String> {
    /// The engine's numbers have far fewer digits. This bounds the text that ten bytes can ask for.
    const DIGITS: i32 = 400;
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    let words: Vec<u16> = pairs.iter().map(|pair| u16::from_be_bytes(*pair)).collect();
    let [count, weight, sign, scale, digits @ ..] = words.as_slice() else { return None };
    let (weight, scale) = (i32::from(weight.cast_signed()), i32::from(*scale));
    let mut text = match sign {
        0 => String::new(),
        0x4000 => "-".to_string(),
        0xc000 => return Some("NaN".to_string()),
        0xd000 => return Some("inf".to_string()),
        0xf000 => return Some("-inf".to_string()),
        _ => return None,
    };
    if digits.len() != usize::from(*count)
        || digits.iter().any(|digit| *digit > 9_999)
        || scale.max(4 * weight) > DIGITS
    {
        return None;
    }
    let digit = |power: i32| usize::try_from(weight - power).ok().and_then(|at| digits.get(at)).copied().unwrap_or(0);
    text += &digit(weight.max(0)).to_string();
    text.extend((0..weight).rev().map(|power| format!("{:04}", digit(power))));
    if scale > 0 {
        let fraction: String = (1..=(scale + 3) / 4).map(|power| format!("{:04}", digit(-power))).collect();
        text += &format!(".{}", &fraction[..scale as usize]);
    }
    Some(text)
}
