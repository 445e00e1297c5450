//! The column types, and the few values of each that a run uses. Few values collide often, and edges come first.

/// Types that take the same operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Boolean,
    Signed,
    Unsigned,
    Float,
    Decimal,
    Text,
    Binary,
    Date,
    Time,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Type {
    pub sql: &'static str,
    pub family: Family,
    /// How often it is drawn, relative to the others.
    pub weight: u64,
    /// No sum of a run overflows, even of extreme values.
    pub is_narrow: bool,
    pub extremes: &'static [&'static str],
    /// The types that ALTER TABLE can change it to.
    pub wider: &'static [&'static str],
}

/// Two strings that differ only behind the 64 bytes that Parquet's statistics keep.
const LONG: [&str; 2] = [
    "'zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzza'",
    "'zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzb'",
];
const FAR_TIMES: &[&str] = &["'1969-12-31 23:59:59'", "'9999-12-31 23:59:59'", "'0001-01-01 00:00:00'"];
const DECIMAL_20: &str = "DECIMAL(20, 4)";
pub(super) const DECIMAL_38: &str = "DECIMAL(38, 10)";

const fn new(
    sql: &'static str,
    family: Family,
    weight: u64,
    is_narrow: bool,
    extremes: &'static [&'static str],
    wider: &'static [&'static str],
) -> Type {
    Type { sql, family, weight, is_narrow, extremes, wider }
}

#[rustfmt::skip]
pub(super) const TYPES: &[Type] = &[
    new("BOOLEAN", Family::Boolean, 2, false, &["true"], &[]),
    new("TINYINT", Family::Signed, 2, true, &["-128", "127"], &["SMALLINT", "BIGINT", "REAL"]),
    new("SMALLINT", Family::Signed, 2, true, &["-32768", "32767"], &["INT", "REAL", DECIMAL_20]),
    new("INT", Family::Signed, 8, true, &["-2147483648", "2147483647"], &["BIGINT", "DOUBLE", DECIMAL_20]),
    new("BIGINT", Family::Signed, 5, false, &["-9223372036854775808", "9223372036854775807", "9007199254740993"], &[DECIMAL_38]),
    new("TINYINT UNSIGNED", Family::Unsigned, 1, true, &["255", "128"], &["SMALLINT", "INT UNSIGNED"]),
    new("SMALLINT UNSIGNED", Family::Unsigned, 1, true, &["65535", "256"], &["INT", "BIGINT UNSIGNED"]),
    new("INT UNSIGNED", Family::Unsigned, 1, true, &["4294967295", "2147483648"], &["BIGINT", "DOUBLE"]),
    new("BIGINT UNSIGNED", Family::Unsigned, 1, false, &["18446744073709551615", "9223372036854775808"], &[DECIMAL_38]),
    new("REAL", Family::Float, 2, false, &["CAST('NaN' AS REAL)", "CAST('inf' AS REAL)", "CAST('-inf' AS REAL)", "16777216.0", "0.1"], &["DOUBLE"]),
    new("DOUBLE", Family::Float, 5, false, &["CAST('NaN' AS DOUBLE)", "1e16", "-1e16", "CAST('inf' AS DOUBLE)", "CAST('-inf' AS DOUBLE)", "0.1"], &[]),
    new("DECIMAL(6, 2)", Family::Decimal, 2, true, &["9999.99", "-9999.99"], &[DECIMAL_20]),
    new(DECIMAL_20, Family::Decimal, 1, true, &["'9999999999999999.9999'", "'-9999999999999999.9999'"], &[DECIMAL_38]),
    new(DECIMAL_38, Family::Decimal, 1, false, &["'9999999999999999999999999999.9999999999'", "'-0.0000000001'", "1.2345678901234567891E17"], &[]),
    new("STRING", Family::Text, 6, false, &["chr(0)", LONG[0], LONG[1], "'é'", "' '", "concat('a', chr(0))"], &[]),
    new("BINARY", Family::Binary, 2, false, &["X'FF'", "X'00FF'", "X'FFFF'", "X'0001'"], &[]),
    new("DATE", Family::Date, 1, false, &["'0001-01-01'", "'9999-12-31'", "'2013-03-01T00:00:00+01:00'"], &[]),
    new("TIMESTAMP(0)", Family::Time, 1, false, FAR_TIMES, &[]),
    new("TIMESTAMP(3)", Family::Time, 1, false, FAR_TIMES, &[]),
    new("TIMESTAMP(6)", Family::Time, 1, false, FAR_TIMES, &[]),
    new("TIMESTAMP(9)", Family::Time, 1, false, &["'1969-12-31 23:59:59.999999999'", "'2262-01-01 00:00:00'", "'1678-01-01 00:00:00'"], &[]),
];

impl Type {
    /// The entry of [`TYPES`] with this name.
    pub(super) fn named(sql: &str) -> &'static Type {
        TYPES.iter().find(|of| of.sql == sql).expect("the generator names only the types that it lists")
    }

    /// Ordinary values. Sums of them are exact in any order. The times lie around the start of the simulated clock.
    pub(super) fn ordinary(&self) -> &'static [&'static str] {
        match self.family {
            Family::Boolean => &["false", "true"],
            Family::Signed => &["0", "1", "-1", "2", "3", "-2", "7"],
            Family::Unsigned => &["0", "1", "2", "3", "7"],
            Family::Float => &["0.0", "0.5", "-0.5", "-0.0", "1.0", "2.25"],
            Family::Decimal => &["0", "0.01", "-0.01", "1.5", "-1.5"],
            Family::Text => &["''", "'a'", "'ab'", "'b'", "'A'"],
            Family::Binary => &["X''", "X'00'", "X'0000'", "X'61'"],
            Family::Date => &["'1970-01-01'", "'1969-12-31'", "'2013-02-01'", "'2012-02-29'"],
            Family::Time => &[
                "'2013-02-01 00:00:00'",
                "'2013-01-30 12:00:00'",
                "'2013-02-01 00:00:03'",
                "'2013-01-31 23:59:59'",
                "'2013-02-02 00:00:00'",
                "'1970-01-01 00:00:00'",
            ],
        }
    }

    /// `literal` as an expression of exactly this type.
    pub(super) fn cast(&self, literal: &str) -> String {
        match self.family {
            Family::Boolean | Family::Text | Family::Binary => literal.to_string(),
            _ => format!("CAST({literal} AS {})", self.sql),
        }
    }

    pub(super) fn is_integer(&self) -> bool {
        matches!(self.family, Family::Signed | Family::Unsigned)
    }
}

/// A column or an expression, with what the generator knows about its values.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub sql: String,
    /// For a computed term, a type of the same family that holds its values.
    pub of: &'static Type,
    /// The extremes of its type are written to it and compared with it.
    pub has_extremes: bool,
    /// It has dozens of values, so that a group has many different ones.
    pub is_wide: bool,
    /// Its values are far from overflow, and their sum does not depend on the order.
    pub is_small: bool,
    /// It holds the numbers that tell the rows of a table apart.
    pub is_row_number: bool,
}

impl Term {
    pub(super) fn computed(sql: String, of: &str, is_small: bool) -> Term {
        Term { sql, of: Type::named(of), has_extremes: false, is_wide: false, is_small, is_row_number: false }
    }

    /// The same values under another name.
    pub(super) fn spelled(&self, sql: String) -> Term {
        Term { sql, ..self.clone() }
    }

    /// Whether arithmetic on it stays far from overflow.
    pub(super) fn has_room(&self) -> bool {
        self.is_small || self.of.is_narrow
    }
}
