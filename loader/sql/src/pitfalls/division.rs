//! Warns of a division whose result depends on which records a table happens to hold.
//!
//! A field of JSON is an integer until some record has a fraction, and `/` drops the remainder of integers.

use std::collections::BTreeSet;

use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable as _, LogicalPlan, Operator};

use crate::error::Error;
use crate::expressions::call_parts;
use crate::statement::is_among;
use crate::table::Table;

/// The functions whose result has the type of their arguments.
const KEEP_TYPE: &str = "sum min max median abs coalesce nullif nvl greatest least lag lead first_value last_value nth_value \
                         any_value get_field array_element";

/// Returns true if an expression has its type from one of the `inferred` columns.
fn has_inferred_type(value: &Expr, inferred: &BTreeSet<String>) -> bool {
    let depends = |part: &Expr| has_inferred_type(part, inferred);
    match value {
        Expr::Column(column) => inferred.contains(&column.name),
        Expr::Alias(alias) => depends(&alias.expr),
        Expr::Negative(inner) => depends(inner),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            op.is_numerical_operators() && (depends(left) || depends(right))
        }
        Expr::Case(case) => case
            .when_then_expr
            .iter()
            .map(|(_, result)| result)
            .chain(&case.else_expr)
            .any(|result| depends(result)),
        _ => call_parts(&mut value.clone()).is_some_and(|(name, arguments)| {
            is_among(KEEP_TYPE, name) && arguments.iter().any(depends)
        }),
    }
}

/// Returns true for `floor(a / b)` and the like, whose author wants no fraction.
fn cuts_a_quotient(expression: &Expr) -> bool {
    let operand = match expression {
        Expr::Cast(cast) if cast.field.data_type().is_integer() => Some(&*cast.expr),
        Expr::ScalarFunction(call)
            if is_among("floor trunc", call.name()) && call.args.len() == 1 =>
        {
            call.args.first()
        }
        _ => None,
    };
    matches!(
        operand,
        Some(Expr::BinaryExpr(BinaryExpr {
            op: Operator::Divide,
            ..
        }))
    )
}

/// Counts each such division as an omission of the statement.
pub(super) fn warn(plan: &LogicalPlan, table: &Table) -> Result<(), Error> {
    // The coordinates of a record begin with an underscore, and have fixed types.
    let names = table
        .schema
        .fields()
        .iter()
        .map(|field| field.name().clone());
    let mut inferred: BTreeSet<String> = names.filter(|name| !name.starts_with('_')).collect();

    // Inner nodes come first, so that the names of their results are known to the outer ones.
    plan.clone().transform_up_with_subqueries(|node| {
        let input = merge_schema(&node.inputs());
        let is_integer = |value: &Expr| value.get_type(&input).is_ok_and(|own| own.is_integer());
        let expressions = node.expressions();
        for expression in &expressions {
            expression.apply(|part| {
                if cuts_a_quotient(part) {
                    return Ok(TreeNodeRecursion::Jump);
                }
                if let Expr::BinaryExpr(BinaryExpr {
                    left,
                    op: Operator::Divide,
                    right,
                }) = part
                    && is_integer(left)
                    && is_integer(right)
                    && has_inferred_type(part, &inferred)
                {
                    let kind =
                        "because no record has a fraction so far, divisions that drop the remainder";
                    table.omissions.add(&table.name, kind, 1, || {
                        "write `a::double / b` for the fraction, or `a // b` to drop it".to_owned()
                    });
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
        }

        if matches!(
            node,
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)
        ) {
            let results = Vec::from_iter(expressions.iter().map(|result| {
                (
                    result.qualified_name().1,
                    has_inferred_type(result, &inferred),
                )
            }));
            for (name, is_inferred) in results {
                if is_inferred {
                    inferred.insert(name);
                } else if matches!(node, LogicalPlan::Projection(_)) {
                    inferred.remove(&name);
                }
            }
        }
        Ok(Transformed::no(node))
    })?;
    Ok(())
}
