//! Visits the expressions of a plan.

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};

use crate::error::Error;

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
