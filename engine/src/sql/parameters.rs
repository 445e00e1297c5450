//! The types of the parameters `$1`, `$2`, .. of a prepared statement, as far as its text and its tables determine them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{self, Expr, LimitClause, Value, Visit, Visitor, visit_expressions};

use super::types::column_type;
use crate::types::ColumnType;

/// The type of each parameter by its number. The first type that is noted for a parameter stays.
#[derive(Debug, Default)]
pub struct ParameterTypes(BTreeMap<usize, ColumnType>);

impl ParameterTypes {
    /// The type of `$number`, if it is known.
    pub fn get(&self, number: usize) -> Option<ColumnType> {
        self.0.get(&number).copied()
    }

    /// Notes the parameters in `part` that are cast, or that are a LIMIT or an OFFSET.
    pub fn note_written(&mut self, part: &impl Visit) {
        let _ = part.visit(self);
    }

    /// Notes the parameters whose types DataFusion has inferred from their neighbours.
    pub fn note_planned(&mut self, plan: &LogicalPlan) {
        for (name, data_type) in plan.get_parameter_types().unwrap_or_default() {
            if let Some(of) = data_type.as_ref().and_then(ColumnType::from_arrow) {
                self.note_name(&name, of);
            }
        }
    }

    /// Notes `expr` as a parameter of type `of`, if it is a parameter.
    pub fn note(&mut self, expr: &Expr, of: ColumnType) {
        match expr {
            Expr::Nested(inner) => self.note(inner, of),
            Expr::Value(value) => {
                if let Value::Placeholder(name) = &value.value {
                    self.note_name(name, of);
                }
            }
            _ => {}
        }
    }

    /// As [`ParameterTypes::note`], also for the operands of arithmetic that computes a number of type `of`.
    pub fn note_operands(&mut self, expr: &Expr, of: ColumnType) {
        self.note(expr, of);
        if of.to_arrow().is_numeric() {
            let _ = visit_expressions(expr, |part| {
                if let Expr::BinaryOp { left, right, op } = part
                    && *op != ast::BinaryOperator::StringConcat
                {
                    self.note(left, of);
                    self.note(right, of);
                }
                ControlFlow::<()>::Continue(())
            });
        }
    }

    fn note_name(&mut self, name: &str, of: ColumnType) {
        if let Some(number) = name.strip_prefix('$').and_then(|number| number.parse().ok()) {
            self.0.entry(number).or_insert(of);
        }
    }
}

impl Visitor for ParameterTypes {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            let counts = limit.iter().chain(offset.iter().map(|offset| &offset.value));
            counts.for_each(|count| self.note(count, ColumnType::Int64));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Cast { expr, data_type, .. } = expr {
            self.note(expr, column_type(data_type).unwrap_or(ColumnType::String));
        }
        ControlFlow::Continue(())
    }
}
