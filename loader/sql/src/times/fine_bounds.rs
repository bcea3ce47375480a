//! Compares a time exactly with a constant that has more digits than the time's type.
//!
//! `DataFusion` would cut those digits off. A bound is rounded instead, so that it still skips files.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable as _, Operator};
use loader_rows::decode::IsoTime;

use super::nanos_per_tick;
use crate::array_function::ArrayFunction;
use crate::expressions::{self, NodeRule, text_of};
use crate::lossy_casts::opaque;

pub(crate) const FINE_BOUNDS: NodeRule = NodeRule {
    name: "fine_bounds",
    rewrite: |node| expressions::rewrite_node(node, |part, input| Ok(rewrite(part, input))),
};

fn rewrite(mut test: Expr, input: &DFSchema) -> Transformed<Expr> {
    let is_changed = match &mut test {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if let Some(swapped) = op.swap() => {
            make_exact(left, *op, right, input) || make_exact(right, swapped, left, input)
        }
        Expr::Between(range) => {
            make_exact(&mut range.expr, Operator::GtEq, &mut range.low, input)
                | make_exact(&mut range.expr, Operator::LtEq, &mut range.high, input)
        }
        Expr::InList(test) => test
            .list
            .iter_mut()
            .any(|member| make_exact(&mut test.expr, Operator::Eq, member, input)),
        _ => false,
    };
    Transformed::new_transformed(test, is_changed)
}

fn make_exact(time: &mut Expr, operator: Operator, bound: &mut Expr, input: &DFSchema) -> bool {
    let Expr::Cast(widened) = time else {
        return false;
    };
    let (Ok(own @ DataType::Timestamp(..)), to @ DataType::Timestamp(..)) = (
        widened.expr.get_type(input),
        widened.field.data_type().clone(),
    ) else {
        return false;
    };
    let tick = nanos_per_tick(&own);
    let is_finer = |part: &Expr| {
        Ok(text_of(part)
            .and_then(IsoTime::parse)
            .is_some_and(|time| time.nanos % tick != 0))
    };
    let (Ok(step @ 2..), Ok(true)) = (
        i64::try_from(tick / nanos_per_tick(&to)),
        bound.exists(is_finer),
    ) else {
        return false;
    };
    match operator {
        Operator::Lt | Operator::GtEq => *bound = rounded(bound.clone(), to, step, step - 1),
        Operator::LtEq | Operator::Gt => *bound = rounded(bound.clone(), to, step, 0),
        _ => *time = opaque(time.clone(), to),
    }
    true
}

/// Adds ticks to a time, and rounds it down to a multiple of `step` ticks.
fn rounded(time: Expr, own: DataType, step: i64, added: i64) -> Expr {
    ArrayFunction::new(&format!("round_{step}_{added}"), own).call([time], move |[times], own| {
        let round = |ticks: i64| {
            ticks
                .saturating_add(added)
                .div_euclid(step)
                .saturating_mul(step)
        };
        let ticks: ArrayRef = Arc::new(
            cast(&times, &DataType::Int64)?
                .as_primitive::<Int64Type>()
                .unary::<_, Int64Type>(round),
        );
        Ok(cast(&ticks, own)?)
    })
}
