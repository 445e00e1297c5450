//! Refuses syntax that the parser accepts and DataFusion's planner silently ignores or misreads. The result would be
//! that of a different query. The check covers every part of a query.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Cte, DataType, DuplicateTreatment, Expr, Function, FunctionArgumentClause, FunctionArguments,
    GroupByExpr, Join, JoinConstraint, JoinOperator, NamedWindowDefinition, NamedWindowExpr, NullTreatment, OrderBy,
    OrderByKind, PipeOperator, SelectItem, SetExpr, SetOperator, SetQuantifier, TableFactor, TableWithJoins,
    UnaryOperator, Value, ValueWithSpan, Visit, Visitor, WildcardAdditionalOptions, WindowSpec, WindowType, With,
};

use crate::error::{Error, Invalid, Result};
use crate::sql::parser::unsupported;
use crate::sql::postgres::functions::{BY_FIELD, time_window};
use crate::sql::visit::{folded_name, visit, visit_expressions, visit_relations};

/// Maximum number of tables in one FROM. Code that walks the statement recurses over them.
const FROM_TABLES: usize = 64;

/// Checks all of `part`: a query, or an expression that contains queries.
pub(in crate::sql) fn refuse(part: &impl Visit) -> Result<()> {
    match visit(part, &mut Refused) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(err) => Err(*err),
    }
}

struct Refused;

fn go_on(result: Result<()>) -> ControlFlow<Box<Error>> {
    result.map_or_else(|err| ControlFlow::Break(Box::new(err)), ControlFlow::Continue)
}

impl Visitor for Refused {
    type Break = Box<Error>;

    fn pre_visit_statement(&mut self, _: &ast::Statement) -> ControlFlow<Box<Error>> {
        go_on(Err(unsupported("a statement that writes inside a query", "write it on its own")))
    }

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Box<Error>> {
        go_on(self::query(query))
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<Box<Error>> {
        go_on(self::select(select))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Box<Error>> {
        go_on(self::expression(expr))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Box<Error>> {
        go_on(self::factor(factor))
    }
}

/// Checks the clauses after a query's body.
pub(in crate::sql) fn query(query: &ast::Query) -> Result<()> {
    set(&query.body)?;
    if !query.locks.is_empty() {
        return Err(unsupported("SELECT .. FOR UPDATE", "an UPDATE already reads and writes without lost updates"));
    }
    if query.format_clause.is_some() || query.settings.is_some() || query.for_clause.is_some() {
        return Err(unsupported("FORMAT, SETTINGS or FOR after a query", ""));
    }
    if let Some(with) = &query.with {
        self::with(with, query)?;
    }
    if let (SetExpr::Select(select), Some(OrderBy { kind: OrderByKind::Expressions(by), .. })) =
        (query.body.as_ref(), &query.order_by)
    {
        let computed = by.iter().map(|by| &by.expr).filter(|key| !matches!(key, Expr::Identifier(_)));
        if let Some(name) = sorted(select, &computed.flat_map(names).collect()) {
            let what = format!("ORDER BY an expression over the output column {name}");
            return Err(unsupported(
                what,
                "qualify the column with its table, or repeat the expression that the name stands for",
            ));
        }
    }
    query.pipe_operators.iter().try_for_each(|operator| match operator {
        PipeOperator::Select { exprs } | PipeOperator::Extend { exprs } => items(exprs),
        PipeOperator::Join(join) => self::join(join),
        PipeOperator::Aggregate { full_table_exprs, group_by_expr }
            if full_table_exprs.iter().chain(group_by_expr).any(|by| by.order_by.sort.is_some()) =>
        {
            Err(unsupported("ASC or DESC in |> AGGREGATE", "write |> ORDER BY after it"))
        }
        _ => Ok(()),
    })
}

fn select(select: &ast::Select) -> Result<()> {
    if select.into.is_some() {
        return Err(unsupported("SELECT INTO", "write CREATE TABLE, then INSERT INTO .. SELECT"));
    }
    if select.from.len() > FROM_TABLES {
        let message = format!("{} tables in one FROM, more than {FROM_TABLES}", select.from.len());
        return Err(Error::invalid(Invalid::Syntax, message));
    }
    if select.prewhere.is_some() {
        return Err(unsupported("PREWHERE", "write WHERE"));
    }
    if !select.connect_by.is_empty() {
        return Err(unsupported("START WITH and CONNECT BY", "write WITH RECURSIVE"));
    }
    let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) = &select.group_by;
    if let Some(modifier) = modifiers.first() {
        let instead = "write GROUP BY ROLLUP (..), GROUP BY CUBE (..) or GROUP BY GROUPING SETS (..)";
        return Err(unsupported(format!("{modifier} after GROUP BY"), instead));
    }
    for NamedWindowDefinition(_, window) in &select.named_window {
        if let NamedWindowExpr::WindowSpec(of) = window {
            self::window(of)?;
        }
    }
    let has_using = has_using(select);
    if let Some(name) = select.having.as_ref().filter(|_| has_using).and_then(|having| replaced(select, having)) {
        let what =
            format!("HAVING with {name}, a column of both tables and of the result, together with USING or NATURAL");
        return Err(unsupported(what, "write ON, and qualify the column with its table"));
    }
    // DataFusion takes the join column from the table whose name sorts first, and puts it in another position.
    if has_using && select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_))) {
        return Err(unsupported("SELECT * with USING or NATURAL", "write t.*, or name the columns"));
    }
    if !select.named_window.is_empty() {
        let has_own = |of: &ast::Select| !of.named_window.is_empty();
        let is_hidden = |expr: &Expr| match subquery(expr).is_some_and(|of| selects(&of.body).into_iter().any(has_own))
        {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        if visit_expressions(&select.projection, is_hidden).is_break() {
            return Err(unsupported(
                "WINDOW in both a query and a subquery of its select list",
                "write OVER (..) in one of them",
            ));
        }
    }
    select.from.iter().try_for_each(joins)?;
    items(&select.projection)
}

/// The subquery that `expr` is or tests.
fn subquery(expr: &Expr) -> Option<&ast::Query> {
    match expr {
        Expr::Subquery(subquery) | Expr::Exists { subquery, .. } | Expr::InSubquery { subquery, .. } => Some(subquery),
        _ => None,
    }
}

/// The SELECTs of a query body, including all inputs of a UNION.
fn selects(body: &SetExpr) -> Vec<&ast::Select> {
    match body {
        SetExpr::Select(select) => vec![select],
        SetExpr::Query(query) => selects(&query.body),
        SetExpr::SetOperation { left, right, .. } => [selects(left), selects(right)].concat(),
        _ => Vec::new(),
    }
}

/// Checks the WITH clause of `query`.
fn with(with: &With, query: &ast::Query) -> Result<()> {
    for Cte { alias, query: of, .. } in &with.cte_tables {
        let has_more = of.order_by.is_some() || of.limit_clause.is_some() || of.fetch.is_some() || of.with.is_some();
        if with.recursive
            && matches!(of.body.as_ref(), SetExpr::SetOperation { .. })
            && (has_more || !of.pipe_operators.is_empty())
        {
            let what = format!("WITH RECURSIVE {} AS (.. UNION ..) with ORDER BY, LIMIT, WITH or |> in it", alias.name);
            return Err(unsupported(what, "put that into the query that reads it"));
        }
        let by_chance = |expr: &Expr| match expr {
            Expr::Function(call) if ["random", "uuid"].contains(&call.name.to_string().to_lowercase().as_str()) => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        };
        let mut readers = 0;
        let _ = visit_relations(query, |name| {
            readers += usize::from(name.to_string().eq_ignore_ascii_case(&alias.name.value));
            ControlFlow::<()>::Continue(())
        });
        if readers > 1 && visit_expressions(of, by_chance).is_break() {
            let what = format!("random() or uuid() in {}, which is read several times,", alias.name);
            return Err(unsupported(what, "write its rows to a table first"));
        }
    }
    Ok(())
}

/// The aliased expressions of a SELECT, except for columns that keep their names.
fn computed(select: &ast::Select) -> impl Iterator<Item = (&Expr, &str)> {
    select.projection.iter().filter_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } if !is_column(expr, &alias.value) => Some((expr, &*alias.value)),
        _ => None,
    })
}

/// One of the [`names`] in the sort keys that is an alias for something other than the column of that name.
fn sorted<'a>(select: &'a ast::Select, in_keys: &BTreeSet<String>) -> Option<&'a str> {
    let GroupByExpr::Expressions(by, _) = &select.group_by else { return None };
    let grouped = BTreeSet::from_iter(by.iter().filter_map(|key| match key {
        Expr::Identifier(key) => Some(key.value.as_str()),
        _ => None,
    }));
    let is_meant = |name: &str| by.is_empty() || grouped.contains(name);
    computed(select).map(|(_, name)| name).find(|name| is_meant(name) && in_keys.contains(&name.to_ascii_lowercase()))
}

fn is_column(expr: &Expr, name: &str) -> bool {
    match expr {
        Expr::Identifier(part) => part.value.eq_ignore_ascii_case(name),
        Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|part| part.value.eq_ignore_ascii_case(name)),
        _ => false,
    }
}

/// The unqualified names in `expr`, in lower case.
fn names(expr: &Expr) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let _ = visit_expressions(expr, |part| {
        if let Expr::Identifier(name) = part {
            names.insert(name.value.to_ascii_lowercase());
        }
        ControlFlow::Continue(())
    });
    names
}

/// A name in `expr` that is both a column and the alias of an expression over that column. DataFusion resolves it to
/// the alias.
fn replaced<'a>(select: &'a ast::Select, expr: &Expr) -> Option<&'a str> {
    let used = names(expr);
    let is_both = |of: &Expr, name: String| used.contains(&name) && names(of).contains(&name);
    computed(select).find(|(of, name)| is_both(of, name.to_ascii_lowercase())).map(|(_, name)| name)
}

fn items(items: &[SelectItem]) -> Result<()> {
    let is_by_pattern = |item: &SelectItem| {
        matches!(
            item,
            SelectItem::Wildcard(WildcardAdditionalOptions { opt_ilike: Some(_), .. })
                | SelectItem::QualifiedWildcard(_, WildcardAdditionalOptions { opt_ilike: Some(_), .. })
        )
    };
    match items.iter().any(is_by_pattern) {
        true => Err(unsupported("SELECT * ILIKE", "name the columns, or omit some with * EXCLUDE (..)")),
        false => Ok(()),
    }
}

/// A window that extends a named window loses that window's definition.
fn window(of: &WindowSpec) -> Result<()> {
    match &of.window_name {
        Some(name) => {
            Err(unsupported(format!("a window that extends {name}"), "write the whole window at each use, or OVER w"))
        }
        None => Ok(()),
    }
}

/// Checks for expressions that would be parsed or computed as something else.
fn expression(expr: &Expr) -> Result<()> {
    use BinaryOperator::{Arrow, ArrowAt, AtArrow, HashArrow, HashLongArrow, LongArrow};
    let rows = |side: &Expr| matches!(side, Expr::Tuple(_));
    match expr {
        Expr::Function(call) if is_lost(call) => Err(unsupported(
            format!("{call}"),
            "leave out IGNORE NULLS or the offset, or count DISTINCT rows of a subquery",
        )),
        Expr::Function(Function { over: Some(WindowType::WindowSpec(of)), .. }) => window(of),
        // A shared join column would resolve to the outer query's column.
        _ if subquery(expr).is_some_and(|of| selects(&of.body).into_iter().any(has_using)) => {
            Err(unsupported("USING or NATURAL in a subquery", "write ON, and qualify each column with its table"))
        }
        // The minus would apply only to the first part.
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } if matches!(expr.as_ref(), Expr::Interval(of) if parts(&of.value) > 2) => {
            Err(unsupported(format!("- {expr}"), "subtract it, or write a minus before each of its parts"))
        }
        // The length would be ignored.
        Expr::Cast {
            data_type:
                to @ (DataType::Varchar(Some(_))
                | DataType::CharacterVarying(Some(_))
                | DataType::CharVarying(Some(_))
                | DataType::Char(Some(_))
                | DataType::Character(Some(_))
                | DataType::String(Some(_))),
            ..
        } => Err(unsupported(format!("a CAST to {to}"), "CAST to TEXT; left(.., n) cuts a text to a length")),
        Expr::BinaryOp { op: op @ BinaryOperator::PGCustomBinaryOperator(_), .. } => {
            Err(unsupported(op, "write the bare operator, without OPERATOR and its schema"))
        }
        Expr::SimilarTo { .. } => Err(unsupported("SIMILAR TO", "write LIKE, or ~ '^(..)$' with .* for % and . for _")),
        Expr::BinaryOp { op: op @ (Arrow | LongArrow | HashArrow | HashLongArrow | AtArrow | ArrowAt), .. } => {
            Err(unsupported(format!("the operator {op}"), BY_FIELD))
        }
        Expr::BinaryOp { left, right, .. } if rows(left) || rows(right) => {
            Err(unsupported("a comparison of rows", "compare column by column"))
        }
        Expr::InList { expr, .. } | Expr::InSubquery { expr, .. } | Expr::Between { expr, .. } if rows(expr) => {
            Err(unsupported("a comparison of rows", "compare column by column"))
        }
        _ => Ok(()),
    }
}

/// Whether DataFusion ignores a part of the call, for some or all rows.
fn is_lost(call: &Function) -> bool {
    let FunctionArguments::List(args) = &call.args else { return false };
    let ignores = |of: &FunctionArgumentClause| {
        matches!(of, FunctionArgumentClause::IgnoreOrRespectNulls(NullTreatment::IgnoreNulls))
    };
    let ignores = call.null_treatment == Some(NullTreatment::IgnoreNulls) || args.clauses.iter().any(ignores);
    match call.name.to_string().to_lowercase().as_str() {
        "lead" | "lag" => ignores && args.args.len() > 1,
        "bit_xor" => args.duplicate_treatment == Some(DuplicateTreatment::Distinct),
        _ => false,
    }
}

/// The number of words in a string literal, or 0 for any other expression.
fn parts(text: &Expr) -> usize {
    match text {
        Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) => text.split_whitespace().count(),
        _ => 0,
    }
}

/// DataFusion treats one side of these as DISTINCT despite ALL.
fn set(body: &SetExpr) -> Result<()> {
    let SetExpr::SetOperation { op, set_quantifier, left, right } = body else { return Ok(()) };
    if matches!(set_quantifier, SetQuantifier::All | SetQuantifier::AllByName) && *op != SetOperator::Union {
        return Err(unsupported(format!("{op} ALL"), "omit ALL, or count the rows of both sides with GROUP BY"));
    }
    set(left)?;
    set(right)
}

fn joins(table: &TableWithJoins) -> Result<()> {
    table.joins.iter().try_for_each(join)
}

/// DataFusion takes a shared column from the left side, which may have no row. A NATURAL join without shared columns
/// becomes a cross join.
fn join(join: &Join) -> Result<()> {
    use JoinOperator::{FullOuter, Left, LeftOuter, Right, RightOuter};
    match &join.join_operator {
        operator @ (Right(_) | RightOuter(_) | FullOuter(_)) if by_name(operator) => {
            Err(unsupported("USING or NATURAL in a RIGHT or FULL JOIN", "write ON, and coalesce(t.a, u.a)"))
        }
        // Its conditions would not get the checks and types that those of other joins get.
        JoinOperator::AsOf { .. } => {
            Err(unsupported("ASOF JOIN", "write LEFT JOIN, and keep the nearest row with row_number() OVER (..)"))
        }
        Left(JoinConstraint::Natural) | LeftOuter(JoinConstraint::Natural) => {
            Err(unsupported("NATURAL in a LEFT JOIN", "write USING (..) or ON"))
        }
        _ => Ok(()),
    }
}

fn has_using(select: &ast::Select) -> bool {
    select.from.iter().flat_map(|table| &table.joins).any(|join| by_name(&join.join_operator))
}

/// Whether the join matches columns by name.
fn by_name(join: &JoinOperator) -> bool {
    let (JoinOperator::Join(by)
    | JoinOperator::Inner(by)
    | JoinOperator::Left(by)
    | JoinOperator::LeftOuter(by)
    | JoinOperator::Right(by)
    | JoinOperator::RightOuter(by)
    | JoinOperator::FullOuter(by)) = join
    else {
        return false;
    };
    matches!(by, JoinConstraint::Using(_) | JoinConstraint::Natural)
}

/// Checks the clauses after a table's name.
pub(in crate::sql) fn factor(factor: &TableFactor) -> Result<()> {
    match factor {
        TableFactor::NestedJoin { table_with_joins, .. } => joins(table_with_joins),
        TableFactor::Table { name, args: Some(call), .. } if matches!(folded_name(name).as_str(), "tumble" | "hop") => {
            Err(time_window(&folded_name(name), &call.args))
        }
        TableFactor::Table { partitions, .. } if !partitions.is_empty() => Err(unsupported(
            format!("PARTITION of {factor}"),
            "select the rows with WHERE: only regions that can match are read",
        )),
        TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
            Err(unsupported("TABLESAMPLE", "select the rows with WHERE"))
        }
        TableFactor::Table { with_hints, .. } if !with_hints.is_empty() => {
            Err(unsupported(format!("WITH (..) of {factor}"), "leave it out"))
        }
        TableFactor::Table { with_ordinality: true, .. } | TableFactor::Function { with_ordinality: true, .. } => {
            Err(unsupported("WITH ORDINALITY", "number the rows with row_number() OVER (..)"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::sql::parse;

    #[test]
    fn what_a_plan_would_leave_out_is_refused_wherever_it_stands() {
        let refused = [
            ("SELECT * FROM t PREWHERE a = 1", "PREWHERE"),
            ("SELECT a FROM t WHERE a IN (SELECT a FROM s PREWHERE b = 1)", "PREWHERE"),
            ("SELECT a, count(*) FROM t GROUP BY a WITH ROLLUP", "WITH ROLLUP after GROUP BY"),
            ("SELECT a, count(*) FROM t GROUP BY ALL WITH TOTALS", "WITH TOTALS after GROUP BY"),
            ("SELECT a FROM t START WITH a = 1 CONNECT BY PRIOR a = b", "CONNECT BY"),
            ("SELECT * FROM t PARTITION (p0)", "PARTITION"),
            ("DELETE FROM t PARTITION (p0)", "PARTITION"),
            ("UPDATE t PARTITION (p0) SET n = 0", "PARTITION"),
            ("SELECT * FROM t TABLESAMPLE (10 PERCENT)", "TABLESAMPLE"),
            ("SELECT * FROM t WITH (NOLOCK)", "WITH (..)"),
            ("SELECT * FROM range(3) WITH ORDINALITY", "WITH ORDINALITY"),
            ("SELECT * ILIKE 'a%' FROM t", "ILIKE"),
            ("SELECT t.* ILIKE 'a%' FROM t", "ILIKE"),
            ("FROM t |> SELECT * ILIKE 'a%'", "ILIKE"),
            ("SELECT a INTO b FROM t", "SELECT INTO"),
            ("SELECT (SELECT a FROM t FOR UPDATE)", "FOR UPDATE"),
            ("UPDATE t SET n = (SELECT max(a) FROM s PREWHERE b = 1)", "PREWHERE"),
            ("DELETE FROM t WHERE a IN (SELECT a FROM s PREWHERE b = 1)", "PREWHERE"),
            ("INSERT INTO t SELECT * FROM s PREWHERE b = 1", "PREWHERE"),
            ("CREATE MATERIALIZED VIEW v AS SELECT a FROM t PREWHERE a = 1", "PREWHERE"),
            ("SELECT a FROM t WHERE s SIMILAR TO 'b'", "SIMILAR TO"),
            ("UPDATE t SET s = CAST(name AS VARCHAR(3))", "CAST to VARCHAR(3)"),
            ("SELECT name::CHAR(3) FROM t", "CAST to CHAR(3)"),
            ("DELETE FROM t WHERE (a, b) < (2, 5)", "comparison of rows"),
            ("SELECT a FROM t WHERE (a, b) NOT IN (SELECT a, b FROM s)", "comparison of rows"),
            ("SELECT a FROM t UNION (SELECT a FROM t EXCEPT ALL SELECT a FROM s)", "EXCEPT ALL"),
            ("SELECT a FROM t INTERSECT ALL SELECT a FROM s", "INTERSECT ALL"),
            ("SELECT a FROM t FULL JOIN s USING (a)", "USING or NATURAL"),
            ("SELECT a FROM r JOIN (t NATURAL RIGHT JOIN s) ON true", "USING or NATURAL"),
            ("WITH w AS (DELETE FROM t) SELECT 1", "writes inside a query"),
            ("SELECT at + -INTERVAL '1 day 2 hours' FROM t", "- INTERVAL"),
            ("SELECT lead(x, 2) IGNORE NULLS OVER (ORDER BY k) FROM t", "lead(x, 2)"),
            ("SELECT * FROM t JOIN s USING (a)", "SELECT * with USING"),
            ("DELETE FROM t WHERE a IN (SELECT s.a FROM s JOIN r USING (b) WHERE b = 1)", "in a subquery"),
            ("SELECT a FROM t ASOF JOIN s MATCH_CONDITION (t.k >= s.k)", "ASOF JOIN"),
            ("SELECT a FROM t NATURAL LEFT JOIN s", "NATURAL in a LEFT JOIN"),
            ("SELECT a FROM t |> RIGHT JOIN s USING (a)", "USING or NATURAL in a RIGHT"),
            ("SELECT a FROM t |> AGGREGATE count(*) AS n DESC GROUP BY a", "in |> AGGREGATE"),
            (
                "WITH RECURSIVE x AS (SELECT a FROM t UNION ALL SELECT a FROM s LIMIT 1) SELECT a FROM x",
                "WITH RECURSIVE x",
            ),
            ("WITH p AS (SELECT random() AS r) SELECT r FROM p UNION ALL SELECT r FROM p", "read several times"),
            (
                "SELECT rank() OVER w, (SELECT sum(v) OVER w FROM s WINDOW w AS (ORDER BY g)) FROM t WINDOW w AS (ORDER BY k)",
                "WINDOW in both a query",
            ),
            (
                "SELECT id, title AS name FROM t ORDER BY lower(name)",
                "ORDER BY an expression over the output column name",
            ),
            ("SELECT 10 - g AS g FROM t GROUP BY g ORDER BY g * 2", "ORDER BY an expression over the output column g"),
            ("SELECT g, bit_xor(DISTINCT x) FROM t GROUP BY g", "bit_xor(DISTINCT x)"),
            ("SELECT id, abs(x) AS x FROM t ORDER BY -x LIMIT 1", "ORDER BY an expression over the output column x"),
            ("SELECT abs(a) AS a FROM t JOIN s USING (a) GROUP BY a HAVING a > 5", "HAVING with a"),
        ];
        for (sql, what) in refused {
            let err = parse(sql).expect_err(sql);
            assert!(err.code() == "unsupported" && err.to_string().contains(what), "{sql}: {err}");
        }
        for sql in [
            "SELECT a, count(*) FROM t GROUP BY ROLLUP (a)",
            "SELECT * EXCLUDE (a) FROM t AS s",
            "SELECT abs(x) AS x FROM t ORDER BY x, -t.x",
            "SELECT t.x AS x FROM t ORDER BY -x",
            "SELECT t.*, s.b FROM t JOIN s USING (a) WHERE a > 5",
            "WITH r AS (SELECT random() AS n FROM t) SELECT n FROM r",
            "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r WHERE n < 5) SELECT n FROM r LIMIT 3",
            "SELECT k, sum(x) AS x FROM t GROUP BY k ORDER BY -x",
            "SELECT at - INTERVAL '1 day 2 hours', at + -INTERVAL '1 day' FROM t",
        ] {
            parse(sql).unwrap();
        }
    }
}
