//! Keeps an expression that can fail away from the rows that a condition excludes, as in `b <> 0 and a / b > 1`.
//!
//! `DataFusion` may compute both sides of `and` and `or` for all rows. Only `case` skips rows for certain.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable as _, LogicalPlan, Operator, cast, lit,
};

use crate::expressions::{self, NodeRule};

/// Computes a boolean `case` that can fail with integers, because the optimiser would turn it into `and` and `or`.
pub(crate) const PRESERVED_CASES: NodeRule = NodeRule {
    name: "preserved_cases",
    rewrite: |node| expressions::rewrite_node(node, preserve_case),
};

fn preserve_case(expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    let is_boolean = || {
        expression
            .get_type(input)
            .is_ok_and(|found| found == DataType::Boolean)
    };
    let is_affected = matches!(expression, Expr::Case(_)) && is_boolean() && can_fail(&expression);
    let mut case = match expression {
        Expr::Case(case) if is_affected => case,
        other => return Ok(Transformed::no(other)),
    };
    let results = case.when_then_expr.iter_mut().map(|(_, result)| result);
    for result in results.chain(&mut case.else_expr) {
        **result = cast(std::mem::take(&mut **result), DataType::Int8);
    }
    Ok(Transformed::yes(cast(Expr::Case(case), DataType::Boolean)))
}

/// Makes the conditions of an optimised plan compute each part that can fail only for the rows that it decides.
pub(crate) fn in_conditions(plan: LogicalPlan) -> EngineResult<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let mut node = expressions::rewrite_node(node, |part, _| Ok(in_expression(part)))?.data;
        match &mut node {
            LogicalPlan::Filter(filter) => replace(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.iter_mut().for_each(replace),
            _ => {}
        }
        Ok(Transformed::yes(node))
    })?;
    Ok(rewritten.data)
}

/// Rewrites the conditions after `when` and `filter`, and before `is true`.
fn in_expression(mut expression: Expr) -> Transformed<Expr> {
    match &mut expression {
        Expr::Case(Case {
            expr: None,
            when_then_expr,
            ..
        }) => {
            when_then_expr
                .iter_mut()
                .for_each(|(condition, _)| replace(condition));
        }
        Expr::AggregateFunction(call) => call
            .params
            .filter
            .as_deref_mut()
            .into_iter()
            .for_each(replace),
        Expr::WindowFunction(call) => call
            .params
            .filter
            .as_deref_mut()
            .into_iter()
            .for_each(replace),
        Expr::IsTrue(condition) | Expr::IsNotTrue(condition) => replace(condition),
        _ => return Transformed::no(expression),
    }
    Transformed::yes(expression)
}

fn replace(condition: &mut Expr) {
    *condition = short_circuit(std::mem::take(condition));
}

/// Returns a condition that is true for the same rows. It may be null where `condition` is false, and the reverse.
fn short_circuit(condition: Expr) -> Expr {
    let choice = |when, then, otherwise| {
        Expr::Case(Case::new(
            None,
            vec![(Box::new(when), Box::new(then))],
            Some(Box::new(otherwise)),
        ))
    };
    match condition {
        _ if !can_fail(&condition) => condition,
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::And, ..
        }) => {
            let (fallible, safe): (Vec<_>, Vec<_>) = split_conjunction_owned(condition)
                .into_iter()
                .partition(can_fail);
            let parts = safe
                .into_iter()
                .reduce(Expr::and)
                .into_iter()
                .chain(fallible.into_iter().map(short_circuit));
            parts
                .reduce(|before, next| choice(before, next, lit(false)))
                .unwrap_or_else(|| lit(true))
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Or,
            right,
        }) => match can_fail(&right) {
            true => choice(short_circuit(*left), lit(true), short_circuit(*right)),
            false => choice(*right, lit(true), short_circuit(*left)),
        },
        other => other,
    }
}

fn can_fail(expression: &Expr) -> bool {
    let found = expression.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(binary) => matches!(binary.op, Operator::Divide | Operator::Modulo),
            other => matches!(other, Expr::Cast(_) | Expr::ScalarFunction(_)),
        })
    });
    found.unwrap_or(true)
}
