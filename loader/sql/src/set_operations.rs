//! Lets `except all` and `intersect all` count equal rows.
//!
//! `DataFusion` plans them as joins that only ask whether the other side has a row. Numbering the equal rows on both sides, and
//! joining on that number too, pairs each row with at most one.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, NullEquality};
use datafusion::error::Result as EngineResult;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{
    Expr, ExprFunctionExt as _, Join, JoinType, LogicalPlan, LogicalPlanBuilder,
};

/// Rewrites a node of a plan that has not been optimised yet, in which only set operations join nulls with nulls.
pub(crate) fn count_equal_rows(node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Join(join) = &node else {
        return Ok(Transformed::no(node));
    };
    let is_set_operation = join.null_equality == NullEquality::NullEqualsNull
        && matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti);
    if !is_set_operation || matches!(*join.left, LogicalPlan::Distinct(_)) {
        return Ok(Transformed::no(node));
    }

    let [left_number, right_number] = ["left copy", "right copy"];
    let mut on = join.on.clone();
    on.push((
        Column::from_name(left_number).into(),
        Column::from_name(right_number).into(),
    ));
    let paired = Join::try_new(
        numbered(&join.left, left_number)?,
        numbered(&join.right, right_number)?,
        on,
        None,
        join.join_type,
        join.join_constraint,
        join.null_equality,
        false,
    )?;

    let without_number =
        LogicalPlanBuilder::from(LogicalPlan::Join(paired)).project(columns(&node))?;
    Ok(Transformed::yes(without_number.build()?))
}

fn columns(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema()
        .columns()
        .into_iter()
        .map(Expr::Column)
        .collect()
}

fn numbered(side: &LogicalPlan, name: &str) -> EngineResult<Arc<LogicalPlan>> {
    let number = row_number()
        .partition_by(columns(side))
        .build()?
        .alias(name);
    Ok(Arc::new(
        LogicalPlanBuilder::from(side.clone())
            .window([number])?
            .build()?,
    ))
}
