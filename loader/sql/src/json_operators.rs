//! Lets `->` and `->>` reach into structs, maps and lists as they do into JSON text, because a sample decides which of
//! the two a topic's field becomes.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, plan_err};
use datafusion::error::Result as EngineResult;
use datafusion::functions::core::get_field;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast, lit, when};
use datafusion::sql::sqlparser::ast::BinaryOperator::{Arrow, LongArrow};

#[derive(Debug)]
pub(crate) struct NestedValuePlanner;

impl ExprPlanner for NestedValuePlanner {
    fn plan_binary_op(
        &self,
        path: RawBinaryExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawBinaryExpr>> {
        if !matches!(path.op, Arrow | LongArrow) {
            return Ok(PlannerResult::Original(path));
        }
        let (parent, key) = (path.left.clone(), path.right.clone());
        let value = match parent.get_type(schema)? {
            DataType::Struct(fields)
                if let Some(name) = text_of(&key)
                    && fields.find(name).is_none() =>
            {
                return plan_err!(
                    "{parent} has no field `{name}`; `_rest` has the fields without a column, under their paths"
                );
            }
            DataType::Struct(_) | DataType::Map(..) => get_field().call(vec![parent, key]),
            DataType::List(_) => {
                // JSON counts from 0 and SQL from 1; both count from the end with negative numbers.
                let from_start = key.clone().gt_eq(lit(0));
                array_element(
                    parent,
                    when(from_start, key.clone() + lit(1)).otherwise(key)?,
                )
            }
            _ => return Ok(PlannerResult::Original(path)),
        };
        Ok(PlannerResult::Planned(match path.op {
            LongArrow if !value.get_type(schema)?.is_nested() => cast(value, DataType::Utf8),
            _ => value,
        }))
    }
}

fn text_of(key: &Expr) -> Option<&str> {
    key.as_literal()?.try_as_str()?
}
