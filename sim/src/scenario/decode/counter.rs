//! A `repeat` with a `counter`. Its rounds differ, so they are written out as plain steps.

use std::collections::BTreeSet;

use toml::Value;

use super::{Decoder, Node};
use crate::outcome::line::Line;
use crate::scenario::steps::all_steps;
use crate::scenario::{SCENARIO_BYTES_MAX, Step};

/// The most values and tables that the counters of a scenario may write out.
const VALUES_MAX: usize = 30_000;

/// What the counters of a scenario have written out so far.
#[derive(Default)]
pub(super) struct Unrolled {
    values: usize,
    bytes: usize,
    /// The lines of their steps.
    pub lines: BTreeSet<Line>,
}

impl Decoder<'_> {
    /// The steps of all rounds.
    pub(super) fn counted_steps(&mut self, step: &Node) -> Option<Vec<Step>> {
        self.verb(step)?;
        let times: u32 = step.get("repeat")?;
        let counter = step.child("counter")?;
        let name = counter.text();
        if name.is_empty() || !name.chars().all(is_of_a_name) {
            return self.refuse(counter.span(), "expected a name of lower-case letters and _");
        }
        let body = self.repeated_steps(step)?;
        if !body.any_value(&|value| counted(value, name, 0) != *value) {
            let clash = "an outer counter or an axis of the matrix needs another name";
            let message = format!("expected \"${name}\" in the steps, or the rounds do not differ; {clash}");
            return self.refuse(counter.span(), message);
        }

        let (values, bytes) = body.size();
        let mut steps = Vec::new();
        for round in 1..=times {
            let left = (times - round + 1) as usize;
            if self.unrolled.values + left * values > VALUES_MAX
                || self.unrolled.bytes + left * bytes > SCENARIO_BYTES_MAX
            {
                let limit = format!("{VALUES_MAX} steps and values, and {} MiB of text", SCENARIO_BYTES_MAX >> 20);
                let message = format!("too many rounds with a `counter`: the limit for all of them is {limit}");
                return self.refuse(step.at("repeat"), message);
            }
            self.unrolled.values += values;
            self.unrolled.bytes += bytes;

            let body = body.with_values(&|value| counted(value, name, round));
            steps.extend(self.steps(&body.children, " in the same `repeat`"));
            // The next round would have the same mistakes.
            if !self.source.is_right() {
                break;
            }
        }
        self.unrolled.lines.extend(all_steps(&steps).into_iter().map(|step| step.line.clone()));
        Some(steps)
    }
}

fn is_of_a_name(c: char) -> bool {
    c.is_ascii_lowercase() || c == '_'
}

/// `value` with `round` in the place of each `$name`. A text in a list or a table that is nothing else becomes a number.
fn counted(value: &Value, name: &str, round: u32) -> Value {
    let inner = |value: &Value| match value.as_str().and_then(|text| text.strip_prefix('$')) {
        Some(word) if word == name => Value::Integer(round.into()),
        _ => counted(value, name, round),
    };
    match value {
        Value::Array(items) => Value::Array(items.iter().map(inner).collect()),
        Value::Table(entries) => Value::Table(entries.iter().map(|(key, value)| (key.clone(), inner(value))).collect()),
        Value::String(text) => {
            let mut parts = text.split('$');
            let mut new = parts.next().unwrap_or_default().to_string();
            for part in parts {
                match part.strip_prefix(name).filter(|rest| !rest.starts_with(is_of_a_name)) {
                    Some(rest) => new += &format!("{round}{rest}"),
                    None => new += &format!("${part}"),
                }
            }
            Value::String(new)
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::scenario::{Action, Scenario};

    fn decoded(text: &str) -> Result<Vec<String>, String> {
        let scenario = Scenario::parse(&format!("# Goal.\n{text}"), "s.toml", "s", Path::new("."));
        let shown = |step: &Step| match &step.action {
            Action::Sql(one) => one.sql.clone(),
            Action::Measure(name) => format!("measure {name}"),
            other => format!("{other:?}"),
        };
        Ok(scenario.map_err(|err| err.to_string())?.steps.iter().map(shown).collect())
    }

    #[test]
    fn each_round_has_its_number() {
        let inner = r#"{ repeat = 2, counter = "hour", steps = [{ sql = "SELECT $day, $hour, '$days $1'" }] }"#;
        let text = format!(r#"step = [{{ repeat = 2, counter = "day", steps = [{{ measure = "$day" }}, {inner}] }}]"#);
        let of_day = |day| {
            [format!("measure {day}"), format!("SELECT {day}, 1, '$days $1'"), format!("SELECT {day}, 2, '$days $1'")]
        };
        assert_eq!(decoded(&text), Ok([of_day(1), of_day(2)].concat()));

        let returns: Value = toml::Value::try_from([["$day", "day $day"]]).unwrap();
        assert_eq!(counted(&returns, "day", 7).to_string(), r#"[[7, "day 7"]]"#);
    }

    #[test]
    fn a_matrix_leaves_a_counter_alone() {
        let text = r#"matrix.n = [5]
            step = [{ repeat = 1, counter = "day", steps = [{ sql = "SELECT $day, $n" }] }]"#;
        assert_eq!(decoded(text), Ok(vec!["SELECT 1, 5".to_string()]));
    }

    #[test]
    fn a_mistake_is_reported_once() {
        for (keys, message) in [
            (r#"repeat = 9, counter = "Day", steps = [{ sql = "SELECT $Day" }]"#, "lower-case letters"),
            (r#"repeat = 9, counter = "day", steps = [{ sql = "SELECT 1" }]"#, "expected \"$day\" in the steps"),
            (r#"repeat = 9, counter = "day", steps = [{ sql = "SELEC $day" }]"#, "SELEC"),
            (r#"repeat = 9, counter = "d", steps = [{ sql = "SELECT $d" }, { ending = "idle" }]"#, "cannot be inside"),
            (r#"repeat = 1000000, counter = "day", steps = [{ sql = "SELECT $day" }]"#, "too many rounds"),
            (r#"sleep = "1s", counter = "day""#, "`counter` applies to repeat"),
        ] {
            let err = decoded(&format!("step = [{{ {keys} }}]")).unwrap_err();
            assert!(err.contains(message) && err.matches("s.toml").count() == 1, "{keys}: {err}");
        }
    }
}
