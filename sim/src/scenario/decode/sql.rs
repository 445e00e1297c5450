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
            let found = self.steps_of(part);
            self.has_wrong_sql |= found.is_none();
            steps.extend(found.into_iter().flatten());
        }
        steps
    }

    fn steps_of(&mut self, part: &Node) -> Option<Vec<Step>> {
        let sql = self.sql(part)?;
        let statements = match sql_text::statements(&sql.text) {
            Ok(statements) if statements.is_empty() => return self.refuse(sql.at(0), "expected a statement"),
            Ok(statements) => statements,
            Err((offset, message)) => return self.refuse(sql.at(offset), message),
        };
        let step = |span: Range<usize>| {
            let statement = part.excerpt(sql.at(span.start), &sql.text[span]);
            Some(Step { line: self.source.line(statement.span().start), action: self.action_of(&statement)? })
        };
        Some(statements.into_iter().filter_map(step).collect())
    }

    fn action_of(&mut self, sql: &Node) -> Option<Action> {
        if !copy::is_copy(sql.text()) {
            self.parse_sql(sql, &[]);
            let statement = Statement { sql: sql.text().to_string(), unknown: self.unknown, ..Statement::default() };
            self.tasks.push((sql.span(), Task::Sql(statement.clone())));
            return Some(Action::Sql(statement));
        }

        let load = self.source.take(sql.span(), copy::load(sql.text(), self.unknown_of_loads()))?;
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
                Some(_) if script.is_fixed_query() => {
                    let message =
                        "expected a parameter, a write or a second statement; kind = \"check\" repeats one query";
                    self.source.wrong(at, message);
                }
                // The table may refuse the example's NULL.
                Some(Kind::Insert) if script.draws_from_a_column(statement) => {}
                Some(_) => self.tasks.push((at, Task::Anytime(example))),
            }
        }
        Some(sql.text)
    }

    /// The text of `raw`, or of the file that it names.
    fn sql(&mut self, raw: &Node) -> Option<Sql> {
        let text = raw.text();
        let is_file = text.to_lowercase().ends_with(".sql") && !text.contains(['\n', ';']) && parse(text).is_none();
        if is_file {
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
