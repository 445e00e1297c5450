//! EXPLAIN of a view: what becomes of a change of a row that it reads, from the bottom to the top.

use std::fmt::Write as _;

use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::Expr;

use super::version::stage_plan;
use super::{AggregatePlan, Call, KeyedPlan, LegPlan, Operator, StagePlan, ViewPlan};
use crate::catalog::{CreateTable, PartitionRule, ViewDef};
use crate::error::Result;
use crate::sql::as_written;
use crate::sql::error::invalid;
use crate::sql::partition::show_rule;
use crate::sql::tree::Tree;
use crate::types::{ColumnType, Schema};

/// The operators of a view whose rows have this schema and are partitioned so, one a line, each above what it reads. What stands
/// below `Route` is done where the feeders are, the rest at the regions of the view.
pub(crate) fn explain(view: &ViewDef, schema: &Schema, partition: &PartitionRule) -> Result<String> {
    let whole = CreateTable {
        name: String::new(),
        schema: schema.clone(),
        partition: partition.clone(),
        replicas: None,
        if_not_exists: false,
        view: Some(Box::new(view.clone())),
    };
    let mut text = Text::default();
    text.stage(&whole)?;
    Ok(text.lines.trim_end().to_string())
}

#[derive(Default)]
struct Text {
    lines: String,
    depth: usize,
}

impl Text {
    /// What the lines after it are read by.
    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.lines, "{:indent$}{line}", "", indent = 2 * self.depth).expect("a string takes it");
        self.depth += 1;
    }

    /// A stage, and below each leg the hidden stage that it reads.
    fn stage(&mut self, table: &CreateTable) -> Result<()> {
        let CreateTable { schema, partition, view: Some(view), .. } = table else { return Ok(()) };
        let StagePlan { plan, keyed, .. } = stage_plan(view)?;
        let mut names = &plan.columns[..0];
        match (&plan.aggregate, &keyed) {
            (Some(aggregate), _) => self.folds(&plan, aggregate)?,
            (_, Some(keyed)) => self.keyed(&plan, keyed),
            (None, None) => {
                let key = schema.key().into_iter().map(|at| schema.columns()[at].name.as_str()).collect::<Vec<_>>();
                self.line(format_args!("Store: key=[{}]", key.join(", ")));
                names = &plan.columns;
            }
        }
        self.line(format_args!("Route: {}", show_rule(partition, schema)));
        if plan.aggregate.is_some() {
            self.line(format_args!("PartialAggregate: the changes of a page, by group"));
        }
        if plan.legs.len() > 1 && !matches!(keyed, Some(KeyedPlan { operator: Operator::Join { .. }, .. })) {
            self.line(format_args!("Union"));
        }

        let depth = self.depth;
        for (number, (leg, def)) in plan.legs.iter().zip(&view.legs).enumerate() {
            self.depth = depth;
            self.select(leg, names);
            self.changes(leg, number, &def.name);
            let mut earlier = (0..view.stage_number().unwrap_or(0)).filter_map(|number| table.stage(number));
            if let Some(stage) = earlier.find(|stage| stage.name == def.name) {
                self.stage(&stage)?;
            }
        }
        Ok(())
    }

    fn keyed(&mut self, plan: &ViewPlan, keyed: &KeyedPlan) {
        self.select(&keyed.result, &plan.columns);
        let keys = |legs: &[LegPlan]| Vec::from_iter((0..keyed.keys.len()).map(|at| input(legs, at))).join(", ");
        match &keyed.operator {
            Operator::Join { left_legs, keeps_left, .. } => {
                let (left, right) = plan.legs.split_at(*left_legs);
                let kind = if *keeps_left { "Left" } else { "Inner" };
                self.line(format_args!("{kind}Join: [{}] = [{}], left legs: {left_legs}", keys(left), keys(right)));
            }
            Operator::Top { order, limit } => {
                let sorted =
                    (keyed.keys.len()..).zip(order).map(|(at, way)| format!("{} {way}", input(&plan.legs, at)));
                let sorted = Vec::from_iter(sorted).join(", ");
                self.line(format_args!("Top: {limit}, partition=[{}], order=[{sorted}]", keys(&plan.legs)));
            }
        }
    }

    fn folds(&mut self, plan: &ViewPlan, aggregate: &AggregatePlan) -> Result<()> {
        let groups: Vec<String> = (0..aggregate.groups).map(|group| input(&plan.legs, group)).collect();
        let calls: Vec<String> = aggregate.calls.iter().map(|call| shown_call(plan, call)).collect();
        let named = |expr: &Expr| aggregate.written(expr, plan);
        let outputs = plan.columns.iter().zip(&aggregate.outputs).map(|((name, _), output)| {
            let shown = named(output)?;
            Ok(if shown == *name { shown } else { format!("{shown} AS {name}") })
        });
        self.line(format_args!("Projection: {}", outputs.collect::<Result<Vec<_>>>()?.join(", ")));
        if let Some(having) = &aggregate.having {
            self.line(format_args!("Having: {}", named(having)?));
        }
        let groups =
            if groups.is_empty() { "one group".to_string() } else { format!("groups=[{}]", groups.join(", ")) };
        self.line(format_args!("Aggregate: {groups}, aggregates=[{}]", calls.join(", ")));
        Ok(())
    }

    fn select(&mut self, leg: &LegPlan, names: &[(String, ColumnType)]) {
        let outputs = leg.outputs.iter().enumerate().map(|(at, output)| {
            let shown = as_written(output).human_display().to_string();
            match names.get(at) {
                Some((name, _)) if *name != shown => format!("{shown} AS {name}"),
                _ => shown,
            }
        });
        self.line(format_args!("Projection: {}", outputs.collect::<Vec<_>>().join(", ")));
        if let Some(filter) = &leg.filter {
            self.line(format_args!("Filter: {}", as_written(filter).human_display()));
        }
    }

    fn changes(&mut self, leg: &LegPlan, number: usize, feeder: &str) {
        let is_used = |name: &str| leg.outputs.iter().chain(&leg.filter).any(|expr| uses(expr, name));
        let columns = leg.input.fields().iter().map(|field| field.name().as_str()).filter(|name| is_used(name));
        self.line(format_args!(
            "Changes: {feeder} (leg {number}), columns=[{}]",
            columns.collect::<Vec<_>>().join(", ")
        ));
    }
}

impl AggregatePlan {
    /// An output or HAVING as text, with the groups and calls in place of `g0` and `a0`.
    pub(crate) fn written(&self, expr: &Expr, plan: &ViewPlan) -> Result<String> {
        let named = expr.clone().transform_up(|part| {
            let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
            let at = self.input.index_of_column(column)?;
            let name = match at.checked_sub(self.groups) {
                Some(call) => shown_call(plan, &self.calls[call]),
                None => input(&plan.legs, at),
            };
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(name))))
        });
        Ok(as_written(&named.data().map_err(invalid)?).human_display().to_string())
    }
}

fn uses(expr: &Expr, name: &str) -> bool {
    expr.column_refs().iter().any(|column| column.name == name)
}

/// What the legs give at this position, if it is the same of all of them.
fn input(legs: &[LegPlan], at: usize) -> String {
    let mut shown =
        legs.iter().filter_map(|leg| leg.outputs.get(at)).map(|output| as_written(output).human_display().to_string());
    let first = shown.next().unwrap_or_default();
    if shown.all(|other| other == first) { first } else { format!("#{at}") }
}

fn shown_call(plan: &ViewPlan, call: &Call) -> String {
    format!("{}{})", call.function.opening(), call.input.map_or("*".to_string(), |at| input(&plan.legs, at)))
}
