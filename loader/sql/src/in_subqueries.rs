//! Makes `x in (select …)` null where SQL says so. `DataFusion` gives false instead, unless it is a whole condition.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable as _, Filter, LogicalPlan, LogicalPlanBuilder, Operator,
    Subquery, binary_expr, lit, when,
};

use crate::expressions::{self, NodeRule};

pub(crate) const NULL_AWARE_IN_SUBQUERIES: NodeRule = NodeRule {
    name: "null_aware_in_subqueries",
    rewrite: in_node,
};

fn in_node(node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let node = expressions::rewrite_node(node, |part, _| Ok(of_single_row(part)))?.data;
    let LogicalPlan::Filter(Filter {
        predicate, input, ..
    }) = node
    else {
        return expressions::rewrite_node(node, with_nulls);
    };
    let predicate = in_condition(predicate, input.schema(), true)?;
    Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(
        predicate, input,
    )?)))
}

/// Compares with the one row of an aggregate without groups. As a join, it would lack that row wherever no row is aggregated.
fn of_single_row(test: Expr) -> Transformed<Expr> {
    fn has_one_row(plan: &LogicalPlan) -> bool {
        match plan {
            LogicalPlan::Projection(projection) => has_one_row(&projection.input),
            LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
            _ => false,
        }
    }
    match test {
        Expr::InSubquery(InSubquery {
            expr,
            subquery,
            negated,
        }) if has_one_row(&subquery.subquery) => {
            let operator = if negated {
                Operator::NotEq
            } else {
                Operator::Eq
            };
            Transformed::yes(binary_expr(*expr, operator, Expr::ScalarSubquery(subquery)))
        }
        Expr::Exists(Exists { subquery, negated }) if has_one_row(&subquery.subquery) => {
            Transformed::yes(lit(!negated))
        }
        other => Transformed::no(other),
    }
}

/// Rewrites a part of a filter, for which null and false are the same. `is_required` means that no `or` contains it.
fn in_condition(condition: Expr, input: &DFSchema, is_required: bool) -> EngineResult<Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr {
            op: op @ (Operator::And | Operator::Or),
            ..
        }) => {
            let is_required = is_required && op == Operator::And;
            let parts = condition
                .map_children(|part| in_condition(part, input, is_required).map(Transformed::yes));
            Ok(parts?.data)
        }
        // These become a semi join, or an anti join that knows about nulls. That join needs a column as its key.
        Expr::InSubquery(ref test)
            if !test.negated
                || (is_required
                    && test.subquery.outer_ref_columns.is_empty()
                    && test.expr.any_column_refs()) =>
        {
            Ok(condition)
        }
        other => Ok(other.transform_up(|part| with_nulls(part, input))?.data),
    }
}

fn with_nulls(expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    let Expr::InSubquery(test) = &expression else {
        return Ok(Transformed::no(expression));
    };
    let values = LogicalPlanBuilder::from(Arc::clone(&test.subquery.subquery));
    let exists = |rows: LogicalPlanBuilder| -> EngineResult<Expr> {
        let subquery = Subquery {
            subquery: Arc::new(rows.limit(0, Some(1))?.build()?),
            ..test.subquery.clone()
        };
        Ok(Expr::Exists(Exists::new(subquery, false)))
    };
    let mut unknowns = Vec::new();
    if test.expr.nullable(input)? {
        unknowns.push(test.expr.clone().is_null().and(exists(values.clone())?));
    }
    if let Some(column) = values
        .schema()
        .iter()
        .next()
        .filter(|(_, field)| field.is_nullable())
    {
        unknowns.push(exists(
            values.clone().filter(Expr::from(column).is_null())?,
        )?);
    }
    let Some(is_unknown) = unknowns.into_iter().reduce(Expr::or) else {
        return Ok(Transformed::no(expression));
    };
    let is_found = Expr::InSubquery(InSubquery {
        negated: false,
        ..test.clone()
    });
    let result = when(is_found, lit(!test.negated))
        .when(is_unknown, lit(ScalarValue::Boolean(None)))
        .otherwise(lit(test.negated))?;
    Ok(Transformed::yes(result))
}
