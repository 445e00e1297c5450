//! What a statement does, as the engine's parser sees it. No other module classifies a user's SQL.
//!
//! A name, a string or a comment changes no fact, so none can switch a check off.

pub(crate) mod job;
mod kind;
pub(crate) mod rows;
mod sink;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::Volatility;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArguments, LimitClause, Query, Select, SetExpr, SetOperator, Visitor,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use engine::sql::{AdminVerb, SinkStatement, SinkVerb, Statement, Written};

pub(crate) use self::kind::Kind;
pub(crate) use self::sink::{on_storage, parse_on_storage, parse_sink};

/// The functions that depend on time or chance.
static VOLATILE: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut all = SessionStateDefaults::default_scalar_functions();
    all.retain(|one| one.signature().volatility != Volatility::Immutable);
    all.iter().flat_map(|one| one.aliases().iter().cloned().chain([one.name().to_string()])).collect()
});

static AGGREGATES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let all = SessionStateDefaults::default_aggregate_functions();
    all.iter().flat_map(|one| one.aliases().iter().cloned().chain([one.name().to_string()])).collect()
});

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Facts {
    pub kind: Kind,
    /// See [`Statement::relations`].
    pub reads: Vec<String>,
    /// The table whose rows it changes.
    pub writes: Option<String>,
    /// The table, view, index, pin or column that it adds.
    pub creates: Option<String>,
    pub sets_ttl: bool,
    /// Whether it creates a unique index or constraint.
    pub adds_unique: bool,
    pub clauses: Clauses,
}

/// What occurs anywhere in a statement's queries and expressions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clauses {
    /// WHERE or HAVING, in a SELECT.
    pub has_condition: bool,
    calls: BTreeSet<String>,
    pub selects: usize,
    has_limit: bool,
    has_order: bool,
    /// Whether one row decides on another: a join, EXCEPT, HAVING, OFFSET or a window.
    relates_rows: bool,
}

/// None: the engine refuses the text.
pub(crate) fn parse(sql: &str) -> Option<Statement> {
    engine::sql::parse(&job::with_id(sql, |_| 1)).ok()
}

/// None: the engine refuses the text.
pub(crate) fn facts(sql: &str) -> Option<Facts> {
    parse(sql).map(|statement| Facts::of(&statement))
}

/// The kind alone.
pub(crate) fn kind(sql: &str) -> Option<Kind> {
    kind_by_verb(sql).or_else(|| facts(sql).map(|facts| facts.kind))
}

/// An INSERT or a SELECT may be long, and is known by its first word. None: it is neither.
pub(crate) fn kind_by_verb(sql: &str) -> Option<Kind> {
    match without_comment(sql).split_whitespace().next()? {
        verb if verb.eq_ignore_ascii_case("insert") => Some(Kind::Insert),
        verb if verb.eq_ignore_ascii_case("select") => Some(Kind::Query),
        _ => None,
    }
}

/// `sql` from its first token on.
pub(crate) fn without_comment(sql: &str) -> &str {
    let sql = sql.trim_start();
    if sql.starts_with(char::is_alphabetic) {
        return sql;
    }
    &sql[offsets(sql, |token| !matches!(token, Token::Whitespace(_))).next().unwrap_or(0)..]
}

/// A statement that ends with `TIMEOUT time`, without that clause.
pub(crate) fn without_timeout(sql: &str) -> &str {
    let is_clause = |token: &Token| matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case("timeout"));
    sql[..offsets(sql, is_clause).last().unwrap_or(sql.len())].trim_end()
}

/// The byte offsets of the wanted tokens.
fn offsets(sql: &str, is_wanted: fn(&Token) -> bool) -> impl Iterator<Item = usize> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize_with_location().unwrap_or_default();
    tokens.into_iter().filter(move |one| is_wanted(&one.token)).map(|one| {
        let start = one.span.start;
        let line: usize = sql.split_inclusive('\n').take(start.line as usize - 1).map(str::len).sum();
        line + sql[line..].chars().take(start.column as usize - 1).map(char::len_utf8).sum::<usize>()
    })
}

impl Clauses {
    /// Whether it does more than to select rows by a condition.
    pub(crate) fn spans_rows(&self) -> bool {
        !self.has_condition || self.selects > 1 || self.relates_rows || !self.calls.is_disjoint(&AGGREGATES)
    }
}

impl Facts {
    pub(crate) fn of(statement: &Statement) -> Facts {
        let mut facts = Facts {
            kind: Kind::of(statement),
            reads: statement.relations(),
            writes: None,
            creates: None,
            sets_ttl: false,
            adds_unique: match statement {
                Statement::CreateIndex { is_unique, .. } => *is_unique,
                Statement::CreateTable(table) => !table.unique.is_empty(),
                Statement::AlterTable(alter) => alter.adds_unique(),
                _ => false,
            },
            clauses: Clauses::default(),
        };
        let _ = statement.visit(&mut facts.clauses);

        match statement {
            Statement::Insert(insert) => facts.writes = Some(insert.table.clone()),
            Statement::Change(change) => facts.writes = Some(change.table.clone()),
            Statement::TruncateTable { name } => facts.writes = Some(name.clone()),
            Statement::CreateView(view) => facts.creates = Some(view.name.clone()),
            Statement::Sink(SinkStatement { verb: SinkVerb::Create(sink), .. }) => {
                facts.reads = vec![sink.feeder.clone()];
                facts.creates = Some(sink.name.clone());
            }
            Statement::CreateIndex { name, .. } | Statement::Admin { verb: AdminVerb::Pin { name }, .. } => {
                facts.creates = Some(name.clone())
            }
            Statement::CreateTable(table) => {
                facts.creates = Some(table.name.clone());
                facts.sets_ttl = table.options.iter().any(|(option, _)| option == "ttl");
            }
            Statement::AlterTable(alter) => {
                for change in alter.changes.iter().rev() {
                    match change {
                        Written::Add { column, .. } => facts.creates = Some(column.name.clone()),
                        Written::Rename { to, .. } => facts.creates = Some(to.clone()),
                        Written::SetOption { option, .. } => facts.sets_ttl |= option == "ttl",
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        facts
    }

    /// Whether it calls a function of time or chance.
    pub(crate) fn is_volatile(&self) -> bool {
        self.volatile_call().is_some()
    }

    pub(crate) fn volatile_call(&self) -> Option<&String> {
        self.clauses.calls.iter().find(|name| VOLATILE.contains(*name))
    }

    pub(crate) fn reads_system_table(&self) -> bool {
        self.reads.iter().any(|name| name.starts_with("sys."))
    }

    /// Whether its answer depends on the state of nodes, leaders or jobs.
    pub(crate) fn reads_cluster(&self) -> bool {
        self.reads_system_table() || self.kind == Kind::Show || self.kind.is_admin() && !self.kind.is_check()
    }

    /// Whether fewer rows in its table certainly give no new row in its result.
    pub(crate) fn is_monotone(&self) -> bool {
        let Clauses { calls, selects, has_limit, relates_rows, .. } = &self.clauses;
        *selects <= 1 && !has_limit && !relates_rows && calls.is_disjoint(&AGGREGATES)
    }

    pub(crate) fn has_unordered_limit(&self) -> bool {
        self.clauses.has_limit && !self.clauses.has_order
    }
}

impl Visitor for Clauses {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.has_order |= query.order_by.is_some();
        self.has_limit |= !matches!(query.limit_clause, None | Some(LimitClause::LimitOffset { limit: None, .. }));
        self.relates_rows |= query.limit_clause.is_some()
            || matches!(*query.body, SetExpr::SetOperation { op: SetOperator::Except, .. });
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        self.selects += 1;
        self.has_condition |= select.selection.is_some() || select.having.is_some();
        self.relates_rows |= select.having.is_some() || select.from.iter().any(|from| !from.joins.is_empty());
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Function(call) = expr {
            self.calls
                .extend(call.name.0.last().and_then(|part| part.as_ident()).map(|name| name.value.to_lowercase()));
            self.relates_rows |= call.over.is_some();
            let has_clause = matches!(&call.args, FunctionArguments::List(list) if !list.clauses.is_empty());
            self.has_order |= has_clause || call.over.is_some() || !call.within_group.is_empty();
        }
        ControlFlow::Continue(())
    }
}
