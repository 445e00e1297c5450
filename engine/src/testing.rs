//! The sizes of the tests that draw their cases.

/// An eighth of `all` cases, unless the variable ALL_CASES is set. The repeats of CI set it.
pub(crate) fn cases(all: u32) -> u32 {
    if std::env::var_os("ALL_CASES").is_some() { all } else { all.div_ceil(8) }
}
