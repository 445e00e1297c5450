//! Converts the cells of one column to its type.

use engine::types::{ColumnType, Value};

use super::number::{self, Unfit};
use super::sheet::{Cell, Kind};
use super::time::{self, DAY_NS, SECOND_NS};
use super::{DateFormat, DecimalMark, Dialect, shown};

/// In a column that is not text, these stand for NULL in any letter case.
const MISSING: &[&str] = &["", "null", "\\n", "na", "n/a", "none"];

/// The line of a cell, and what is wrong with it.
type Wrong = (u32, String);

/// How the cells of one column are read.
pub(super) struct Converter<'a> {
    name: &'a str,
    to: ColumnType,
    null: Option<&'a [String]>,
    decimal: DecimalMark,
    dates: DateFormat,
}

/// The value of type `to` that `text` spells. A number has a decimal point, and a date begins with its year.
pub(in crate::scenario) fn value_of(text: &str, to: ColumnType) -> Option<Value> {
    let dates = DateFormat::Pattern("%Y-%m-%d".to_string());
    Converter { name: "", to, null: None, decimal: DecimalMark::Point, dates }.parse(text, DecimalMark::Point).ok()
}

impl<'a> Converter<'a> {
    /// Decides the decimal mark, or the order of day and month, from all `cells`, unless the step says it.
    pub(super) fn new(
        name: &'a str,
        to: ColumnType,
        cells: &[&Cell],
        dialect: &'a Dialect,
        has_semicolons: bool,
    ) -> Result<Converter<'a>, Wrong> {
        let decimal = dialect.decimal.unwrap_or(DecimalMark::Point);
        let dates = dialect.date_format.clone().unwrap_or(DateFormat::DayFirst);
        let mut converter = Converter { name, to, null: dialect.null.as_deref(), decimal, dates };
        let is_listed = |cell: &Cell| dialect.null.iter().flatten().any(|null| null == cell.text.trim());
        let written = cells.iter().copied().filter(|cell| cell.kind != Kind::Literal && !is_listed(cell));
        if to.to_arrow().is_numeric() && dialect.decimal.is_none() {
            converter.decimal = decimal_mark(written, has_semicolons)?;
        } else if to.to_arrow().is_temporal() && dialect.date_format.is_none() {
            converter.dates = date_order(written)?;
        }
        Ok(converter)
    }

    pub(super) fn value(&self, cell: &Cell) -> Result<Value, String> {
        let is_text = matches!(self.to, ColumnType::String | ColumnType::Binary);
        let text = if is_text { &*cell.text } else { cell.text.trim() };
        let is_null = match (cell.kind, self.null) {
            (Kind::Null, _) => true,
            (_, Some(listed)) if listed.iter().any(|null| null == text) => true,
            _ if !is_text => MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(text)),
            (Kind::Bare, None) if text == "NULL" => {
                return Err(
                    "NULL can be a missing value or a text; set `null = [\"NULL\", \"\"]` for a missing value, or \
                            `null = \"\"` for a text"
                        .to_string(),
                );
            }
            (Kind::Bare, None) => matches!(text, "" | "\\N"),
            _ => false,
        };
        match is_null {
            true => Ok(Value::Null),
            false => self.parse(text, if cell.kind == Kind::Literal { DecimalMark::Point } else { self.decimal }),
        }
    }

    fn parse(&self, text: &str, mark: DecimalMark) -> Result<Value, String> {
        let to = self.to;
        let plain = || number::plain(text, mark).ok_or_else(|| format!("expected a number, found {}", shown(text)));
        let out_of_range = || format!("{} is out of range for {to}", shown(text));
        let exact = |scale: i8| {
            // Most cells are plain integers.
            if let (0, Ok(whole)) = (scale, text.parse::<i64>()) {
                return Ok(i128::from(whole));
            }
            number::scaled(&plain()?, scale).map_err(|unfit| match (unfit, to) {
                (Unfit::Range, _) => out_of_range(),
                (Unfit::Fraction, ColumnType::Decimal { .. }) => self.too_fine(text, "DOUBLE"),
                (Unfit::Fraction, _) => format!("expected a whole number, found {}", shown(text)),
            })
        };
        let value = match to {
            ColumnType::String => Some(Value::String(text.to_string())),
            ColumnType::Binary => Some(Value::Binary(bytes(text))),
            ColumnType::Boolean => match text.to_lowercase().as_str() {
                "true" | "t" | "yes" | "y" | "on" | "1" => Some(Value::Boolean(true)),
                "false" | "f" | "no" | "n" | "off" | "0" => Some(Value::Boolean(false)),
                _ => return Err(format!("expected true or false, found {}", shown(text))),
            },
            ColumnType::Int8 | ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 => {
                i64::try_from(exact(0)?).ok().map(Value::Int)
            }
            ColumnType::UInt8 | ColumnType::UInt16 | ColumnType::UInt32 | ColumnType::UInt64 => {
                u64::try_from(exact(0)?).ok().map(Value::UInt)
            }
            ColumnType::Decimal { precision, scale } => {
                let unscaled = exact(scale)?;
                (unscaled.unsigned_abs() < 10u128.pow(precision.into())).then_some(Value::Decimal(unscaled))
            }
            ColumnType::Float32 | ColumnType::Float64 => match text.parse::<f64>() {
                // NaN and the infinities.
                Ok(named) if !text.contains(|c: char| c.is_ascii_digit()) => Some(Value::Float(named)),
                _ => {
                    let plain = plain()?;
                    let is_short = to == ColumnType::Float32;
                    let number = if is_short { plain.parse::<f32>().map(f64::from) } else { plain.parse::<f64>() };
                    number.ok().filter(|number| number.is_finite()).map(Value::Float)
                }
            },
            ColumnType::Date => i32::try_from(self.time(text, DAY_NS)?).ok().map(Value::Date),
            ColumnType::Timestamp(unit) => {
                i64::try_from(self.time(text, SECOND_NS / i128::from(unit.per_second()))?).ok().map(Value::Timestamp)
            }
        };
        value.filter(|value| value.fits(to)).ok_or_else(out_of_range)
    }

    /// The time in units of `unit_ns` since 1970.
    fn time(&self, text: &str, unit_ns: i128) -> Result<i128, String> {
        let Some(time) = time::nanoseconds(text, &self.dates) else {
            let formats = match text.replace(',', ".").parse::<f64>() {
                Ok(_) => "\"unix seconds\", \"unix milliseconds\" or \"spreadsheet\"",
                Err(_) => "a pattern like \"%d/%m/%y %H:%M\"",
            };
            return Err(format!(
                "expected a date like 2024-01-31 or 2024-01-31 23:59:00, found {}; for another spelling, set `date_format` to \
                 {formats}",
                shown(text)
            ));
        };
        if time % unit_ns == 0 { Ok(time / unit_ns) } else { Err(self.too_fine(text, "TIMESTAMP(9)")) }
    }

    fn too_fine(&self, text: &str, finer: &str) -> String {
        let Converter { name, to, .. } = self;
        format!(
            "{} is more precise than {to}; to drop the extra digits, set `casts = {{ {name:?} = \"{finer}\" }}`",
            shown(text)
        )
    }
}

/// Hexadecimal after `\x` or `0x`, as databases export it. Any other text stands for its UTF-8.
fn bytes(text: &str) -> Vec<u8> {
    let hex = text.strip_prefix("\\x").or_else(|| text.strip_prefix("0x"));
    let hex = hex.filter(|hex| hex.len() % 2 == 0 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
    match hex {
        Some(hex) => (0..hex.len()).step_by(2).filter_map(|at| u8::from_str_radix(&hex[at..at + 2], 16).ok()).collect(),
        None => text.as_bytes().to_vec(),
    }
}

/// What the cells of a column say about two ways to read them.
enum Reading<'a> {
    First,
    Second,
    /// This cell has two meanings, and no cell excludes one.
    Ambiguous(&'a Cell),
}

/// `read` returns a cell's value in each of the two ways. `ways` describes them, for a column that mixes both.
fn reading<'a, T: PartialEq>(
    cells: impl Iterator<Item = &'a Cell>,
    ways: [&str; 2],
    read: impl Fn(&str) -> [Option<T>; 2],
) -> Result<Reading<'a>, Wrong> {
    let mut proof: Option<(usize, &Cell)> = None;
    let mut ambiguous = None;
    for cell in cells {
        let way = match read(cell.text.trim()) {
            [Some(_), None] => 0,
            [None, Some(_)] => 1,
            [first, second] => {
                ambiguous = ambiguous.or((first != second).then_some(cell));
                continue;
            }
        };
        let (other, earlier) = *proof.get_or_insert((way, cell));
        if other != way {
            let (this, that) = (shown(&cell.text), shown(&earlier.text));
            return Err((
                cell.line,
                format!("{this} has {}, but {that} in line {} has {}", ways[way], earlier.line, ways[other]),
            ));
        }
    }
    Ok(match (proof, ambiguous) {
        (Some((1, _)), _) => Reading::Second,
        (None, Some(cell)) => Reading::Ambiguous(cell),
        _ => Reading::First,
    })
}

fn decimal_mark<'a>(cells: impl Iterator<Item = &'a Cell> + Clone, has_semicolons: bool) -> Result<DecimalMark, Wrong> {
    let marked = cells.filter(|cell| cell.text.contains(['.', ',']));
    let read = |text: &str| [DecimalMark::Point, DecimalMark::Comma].map(|mark| number::plain(text, mark));
    match reading(marked.clone(), ["a decimal point", "a decimal comma"], read)? {
        Reading::First => Ok(DecimalMark::Point),
        Reading::Second => Ok(DecimalMark::Comma),
        // `1.234` is how programs write a number. Only semicolons or a comma in a number point to another convention.
        Reading::Ambiguous(_) if !has_semicolons && marked.clone().all(|cell| !cell.text.contains(',')) => {
            Ok(DecimalMark::Point)
        }
        Reading::Ambiguous(cell) => {
            let cause = format!(
                "{} can have a decimal mark or a thousands separator, and no other value of the column decides; set \
                 `decimal = \".\"` or `decimal = \",\"`",
                shown(&cell.text)
            );
            Err((cell.line, cause))
        }
    }
}

fn date_order<'a>(cells: impl Iterator<Item = &'a Cell>) -> Result<DateFormat, Wrong> {
    let day_or_month_first = cells.filter(|cell| cell.text.trim().bytes().take_while(u8::is_ascii_digit).count() <= 2);
    let read = |text: &str| [DateFormat::DayFirst, DateFormat::MonthFirst].map(|order| time::nanoseconds(text, &order));
    match reading(day_or_month_first, ["the day first", "the month first"], read)? {
        Reading::First => Ok(DateFormat::DayFirst),
        Reading::Second => Ok(DateFormat::MonthFirst),
        Reading::Ambiguous(cell) => {
            let cause = format!(
                "{} can have the day or the month first, and no other value of the column decides; set \
                 `date_format = \"day first\"` or `date_format = \"month first\"`",
                shown(&cell.text)
            );
            Err((cell.line, cause))
        }
    }
}
