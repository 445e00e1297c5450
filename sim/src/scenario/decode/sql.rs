//! The key `sql` of a scenario or of a workload: many statements, written in place or in a shared file.

use std::ops::Range;

use super::{Decoder, Node, copy, relative};
use crate::scenario::dry_run::Task;
use crate::scenario::folders::data_file;
use crate::scenario::position::{beside, opening};
use crate::scenario::script::{Parameter, Script};
use crate::scenario::{Action, SCENARIO_BYTES_MAX, Statement, Step, data, read_text, sql_text};
use crate::statement::{Kind, kind, parse};
use crate::text::near;

/// SQL, and the position at which each of its lines is written.
struct Sql {
    text: String,
    /// The offset of a line in `text`, and its position.
    lines: Vec<(usize, usize)>,
}

impl Sql {
    /// The position of a byte of the text.
    fn at(&self, offset: usize) -> Range<usize> {
        let (start, position) = self.lines[self.lines.partition_point(|(start, _)| *start <= offset) - 1];
        let position = position + offset - start;
        position..position
    }
}

impl Decoder<'_> {
    /// A step for each statement of the scenario's `sql`.
    pub(super) fn sql_steps(&mut self, parts: &[Node]) -> Vec<Step> {
        let mut steps = Vec::new();
        for part in parts {
            let found = self.steps_of(part, None);
            self.has_wrong_sql |= found.is_none();
            steps.extend(found.into_iter().flatten());
        }
        steps
    }

    /// Whether the `sql` of a step is a file or several statements. A step that accepts an error sends its text as it is.
    pub(super) fn is_many(&self, step: &Node, sql: &Node) -> bool {
        let is_several = || sql_text::statements(sql.text()).is_ok_and(|all| all.len() > 1);
        is_file(sql.text()) || !step.has("error") && !step.has("one_of") && sql.text().contains(';') && is_several()
    }

    /// A step for each statement in the `sql` of `step`.
    pub(super) fn many_statements(&mut self, step: &Node, sql: &Node) -> Option<Vec<Step>> {
        self.verb(step)?;
        if step.has("start") {
            return self.refuse(step.at("start"), "`start` needs one statement that is written in its step");
        }
        let steps = self.steps_of(sql, Some(step));
        self.has_wrong_sql |= steps.is_none();
        let is_one = matches!(steps.as_deref()?, [Step { action: Action::Sql(_), .. }]);
        match ["rows", "returns", "error", "one_of"].into_iter().find(|key| step.has(key) && !is_one) {
            Some(key) => self.refuse(step.at(key), format!("`{key}` needs one statement; give that one its own step")),
            None => steps,
        }
    }

    /// The keys of `step` apply to each statement.
    fn steps_of(&mut self, part: &Node, step: Option<&Node>) -> Option<Vec<Step>> {
        let sql = self.sql(part)?;
        if is_dump(&sql.text) {
            let edits = crate::outcome::help::command("engine/docs/sql.md#from-a-postgresql-dump");
            let message = format!("this is output of pg_dump, and dumps are not read. {edits} lists the edits");
            return self.refuse(sql.at(0), message);
        }
        let statements = match sql_text::statements(&sql.text) {
            Ok(statements) if statements.is_empty() => return self.refuse(sql.at(0), "expected a statement"),
            Ok(statements) => statements,
            Err((offset, message)) => return self.refuse(sql.at(offset), message),
        };
        let of_span = |span: Range<usize>| {
            let statement = part.excerpt(sql.at(span.start), &sql.text[span]);
            Some(Step {
                line: self.source.place(statement.span().start, &self.sql_files),
                action: self.action_of(&statement, step)?,
            })
        };
        Some(statements.into_iter().filter_map(of_span).collect())
    }

    fn action_of(&mut self, sql: &Node, step: Option<&Node>) -> Option<Action> {
        if !copy::is_copy(sql.text()) {
            if let Some(step) = step {
                return self.statement(step, sql).map(Action::Sql);
            }
            self.parse_sql(sql, &[]);
            let statement = Statement { sql: sql.text().to_string(), unknown: self.unknown, ..Statement::default() };
            self.tasks.push((sql.span(), Task::Sql(statement.clone())));
            return Some(Action::Sql(statement));
        }

        let unknown = step.filter(|step| step.has("unknown")).and_then(|step| step.get("unknown"));
        let mut load =
            self.source.take(sql.span(), copy::load(sql.text(), unknown.unwrap_or(self.unknown_of_loads())))?;
        if let Some(step) = step {
            (load.client, load.within) = (step.get("client"), step.get("within"));
        }
        self.speaks_of(sql.span(), &load.table);
        let file = relative(&load.file).and_then(|file| data::inspect(self.directory, file, load.dialect.format));
        self.source.take(sql.span(), file)?;
        self.tasks.push((sql.span(), Task::Load(load.clone())));
        Some(Action::Load(load))
    }

    /// Checks the script of a workload, and returns its text.
    pub(super) fn script(&mut self, raw: &Node) -> Option<String> {
        let sql = self.sql(raw)?;
        let script = match Script::parse(&sql.text) {
            Ok(script) => script,
            Err((offset, message)) => return self.refuse(sql.at(offset), message),
        };
        for (offset, parameter) in script.parameters.values() {
            if let Parameter::Column(query) = parameter {
                self.tasks.push((sql.at(*offset), Task::Anytime(query.clone())));
            }
        }

        for statement in &script.statements {
            let (at, example) = (sql.at(statement.at), script.example(statement));
            self.parse_sql(&raw.excerpt(at.clone(), &example), &[]);
            match kind(&example) {
                None => {}
                Some(kind) if !kind.is_write() && !matches!(kind, Kind::Query | Kind::Flush) => {
                    self.source.wrong(at, "expected SELECT, INSERT, UPDATE, DELETE or FLUSH in a workload");
                }

                Some(Kind::Insert) if script.draws_from_a_column(statement) => {
                    self.tasks.push((at, Task::WithNulls(example)))
                }
                Some(_) => self.tasks.push((at, Task::Anytime(example))),
            }
        }
        Some(sql.text)
    }

    /// The text of `raw`, or of the file that it names.
    fn sql(&mut self, raw: &Node) -> Option<Sql> {
        let text = raw.text();
        if is_file(text) {
            return self.sql_file(raw);
        }

        // Escapes change the lengths of lines, so each line gets its own position.
        let written = &self.text[raw.span()];
        let mut lines = vec![(0, raw.span().start)];
        let (mut offset, mut cursor) = (0, opening(written));
        for line in text.split_inclusive('\n') {
            lines.push((offset, raw.span().start + cursor));
            offset += line.len();
            cursor += written[cursor..].find('\n').map_or(0, |end| end + 1);
        }
        Some(Sql { text: text.to_string(), lines })
    }

    fn sql_file(&mut self, raw: &Node) -> Option<Sql> {
        let file = self.source.take(raw.span(), relative(raw.text()))?;
        let path = data_file(self.directory, file);
        let shown = near(&path);
        if !path.is_file() {
            return self.refuse(raw.span(), format!("there is no file {shown}{}", beside(&path)));
        }
        let text = read_text(&path, &shown, "SQL file", SCENARIO_BYTES_MAX).map_err(|problems| problems.to_string());
        let text = self.source.take(raw.span(), text)?.replace("\r\n", "\n");

        let start = self.source.include(&shown, &text);
        let start = self.source.take(raw.span(), start)?;
        self.sql_files.push(file.to_string());
        Some(Sql { text, lines: vec![(0, start)] })
    }
}

pub(super) fn is_file(text: &str) -> bool {
    text.to_lowercase().ends_with(".sql") && !text.contains(['\n', ';']) && parse(text).is_none()
}

/// Whether the text still has the preamble of `pg_dump`, or a table's rows as that program writes them.
fn is_dump(text: &str) -> bool {
    text.lines().any(|line| {
        line.starts_with("SELECT pg_catalog.set_config(")
            || line.starts_with("COPY ") && line.trim_end().ends_with(" FROM stdin;")
    })
}
