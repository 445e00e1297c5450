//! `PAUSE JOB OF name`: a scenario may name a job by its view or index. The engine takes only ids, and faults can change those.

use std::borrow::Cow;

const VERBS: [&str; 4] = ["PAUSE", "RESUME", "CANCEL", "ALTER"];

/// `sql` with `JOB OF name` replaced by `JOB id`. Any other statement is returned as it is.
pub(crate) fn with_id(sql: &str, id_of: impl FnOnce(&str) -> u64) -> Cow<'_, str> {
    let mut words = super::without_comment(sql).split_whitespace();
    let (Some(verb), Some(job), Some(of), Some(name)) = (words.next(), words.next(), words.next(), words.next()) else {
        return Cow::Borrowed(sql);
    };
    let is_verb = VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb));
    if !is_verb || !job.eq_ignore_ascii_case("JOB") || !of.eq_ignore_ascii_case("OF") {
        return Cow::Borrowed(sql);
    }
    let name = name.trim_end_matches(';');
    let quoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
    let id = id_of(&quoted.map_or_else(|| name.to_lowercase(), str::to_string));
    let rest: String = words.map(|word| format!(" {word}")).collect();
    Cow::Owned(format!("{verb} {job} {id}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_an_id_and_other_statements_stay() {
        let numbered = |sql| with_id(sql, |name| if name == "delays" { 7 } else { 0 });
        assert_eq!(numbered("pause job of Delays;"), "pause job 7");
        assert_eq!(numbered("ALTER JOB OF \"delays\" SET rate_limit = 3"), "ALTER JOB 7 SET rate_limit = 3");
        assert_eq!(numbered("CANCEL JOB OF \"Delays\""), "CANCEL JOB 0");
        for other in ["RESUME JOB 3", "SELECT job OF delays", "PAUSE JOB OF"] {
            assert_eq!(numbered(other), other);
        }
    }
}
