//! Visits and rewrites the expressions of a plan.

use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::config::ConfigOptions;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;

use crate::error::Error;

pub(crate) fn text_of(literal: &Expr) -> Option<&str> {
    literal.as_literal()?.try_as_str()?
}

pub(crate) fn columns_of(schema: &DFSchema) -> Vec<Expr> {
    schema.iter().map(Expr::from).collect()
}

/// Returns the name and the arguments of a call of any kind of function.
pub(crate) fn call_parts(call: &mut Expr) -> Option<(&str, &mut [Expr])> {
    Some(match call {
        Expr::ScalarFunction(call) => (call.func.name(), &mut call.args),
        Expr::AggregateFunction(call) => (call.func.name(), &mut call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &mut call.params.args),
        _ => return None,
    })
}

/// Calls `visit` with every part of every expression, also in subqueries.
pub(crate) fn for_each(plan: &LogicalPlan, mut visit: impl FnMut(&Expr)) -> Result<(), Error> {
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expression| {
            expression.apply(|part| {
                visit(part);
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(())
}

/// Like [`for_each`], and also gives `visit` the columns that the part can use.
pub(crate) fn for_each_with_input(
    plan: &LogicalPlan,
    mut visit: impl FnMut(&Expr, &DFSchema),
) -> Result<(), Error> {
    plan.apply_with_subqueries(|node| {
        let input = merge_schema(&node.inputs());
        node.apply_expressions(|expression| {
            expression.apply(|part| {
                visit(part, &input);
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(())
}

/// Applies `rewrite` to every part of one node's expressions, innermost first, and keeps the names of its columns.
pub(crate) fn rewrite_node(
    node: LogicalPlan,
    rewrite: impl Fn(Expr, &DFSchema) -> EngineResult<Transformed<Expr>>,
) -> EngineResult<Transformed<LogicalPlan>> {
    let (input, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
    let rewrite_column = |expression: Expr| {
        let name = names.save(&expression);
        let rewritten = expression.transform_up(|part| rewrite(part, &input))?;
        Ok(rewritten.update_data(|expression| name.restore(expression)))
    };
    node.map_expressions(|expression| match expression {
        // Each member of the set is a column with a name of its own.
        Expr::GroupingSet(_) => expression.map_children(rewrite_column),
        _ => rewrite_column(expression),
    })
}

/// A rule of the analyser that rewrites each node of a plan and its subqueries, innermost first.
#[derive(Debug)]
pub(crate) struct NodeRule {
    pub(crate) name: &'static str,
    pub(crate) rewrite: fn(LogicalPlan) -> EngineResult<Transformed<LogicalPlan>>,
}

impl AnalyzerRule for NodeRule {
    fn name(&self) -> &str {
        self.name
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        Ok(plan.transform_up_with_subqueries(self.rewrite)?.data)
    }
}
