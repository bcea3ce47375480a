//! Turns the overflow of an integer into an error, where `DataFusion` would wrap around.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Datum};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::error::ArrowError;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, internal_err};
use datafusion::config::ConfigOptions;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::expr_rewriter::{FunctionRewrite, NamePreserver};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, Projection, ScalarUDF,
    Volatility, cast, create_udf,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use crate::error::Error;

/// The type in which sums and negations are computed. It holds any 64-bit integer, and has 128 bits.
const WIDE: DataType = DataType::Decimal128(20, 0);

/// Plans `+`, `-` and `*` of integers as checked operations on signed 64 bits.
#[derive(Debug)]
pub(crate) struct CheckedArithmeticPlanner {
    /// Two calls are equal only if they share their function, as `group by` needs them to.
    functions: [(BinaryOperator, ScalarUDF); 3],
}

impl CheckedArithmeticPlanner {
    pub(crate) fn new() -> Self {
        let function =
            |name: &'static str,
             kernel: fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError>| {
                let compute = move |values: &[ColumnarValue]| {
                    match &*ColumnarValue::values_to_arrays(values)? {
                        [left, right] => Ok(ColumnarValue::Array(kernel(left, right)?)),
                        _ => internal_err!("{name} takes two values"),
                    }
                };
                let types = vec![DataType::Int64; 2];
                create_udf(
                    name,
                    types,
                    DataType::Int64,
                    Volatility::Immutable,
                    Arc::new(compute),
                )
            };
        let functions = [
            (BinaryOperator::Plus, function("checked_add", numeric::add)),
            (
                BinaryOperator::Minus,
                function("checked_subtract", numeric::sub),
            ),
            (
                BinaryOperator::Multiply,
                function("checked_multiply", numeric::mul),
            ),
        ];
        Self { functions }
    }
}

impl ExprPlanner for CheckedArithmeticPlanner {
    fn plan_binary_op(
        &self,
        raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawBinaryExpr>> {
        let is_integer =
            |value: &Expr| value.get_type(schema).is_ok_and(|found| found.is_integer());
        Ok(
            match self
                .functions
                .iter()
                .find(|(operator, _)| *operator == raw.op)
            {
                Some((_, function)) if is_integer(&raw.left) && is_integer(&raw.right) => {
                    let signed = |value: Expr| value.cast_to(&DataType::Int64, schema);
                    PlannerResult::Planned(
                        function.call(vec![signed(raw.left)?, signed(raw.right)?]),
                    )
                }
                _ => PlannerResult::Original(raw),
            },
        )
    }
}

/// Negates integers with 128 bits, and casts the result back, which fails if it does not fit.
#[derive(Debug)]
pub(crate) struct CheckedNegation;

impl FunctionRewrite for CheckedNegation {
    fn name(&self) -> &'static str {
        "checked_negation"
    }

    fn rewrite(
        &self,
        expression: Expr,
        schema: &DFSchema,
        _: &ConfigOptions,
    ) -> EngineResult<Transformed<Expr>> {
        if let Expr::Negative(value) = &expression
            && let Ok(found) = value.get_type(schema)
            && found.is_signed_integer()
        {
            return Ok(Transformed::yes(cast(
                -cast(Expr::clone(value), WIDE),
                found,
            )));
        }
        Ok(Transformed::no(expression))
    }
}

/// Computes each `sum` of integers with 128 bits, and casts the result back, which fails if it does not fit.
pub(crate) fn with_checked_sums(plan: LogicalPlan) -> EngineResult<LogicalPlan> {
    let checked = plan.transform_up_with_subqueries(|node| {
        let input = match &node {
            LogicalPlan::Aggregate(aggregate) => Arc::clone(aggregate.input.schema()),
            LogicalPlan::Window(window) => Arc::clone(window.input.schema()),
            _ => return Ok(Transformed::no(node)),
        };
        let (wanted, names) = (Arc::clone(node.schema()), NamePreserver::new(&node));
        let widened = node.map_expressions(|expression| {
            let name = names.save(&expression);
            let widened = expression.transform_up(|part| widen_sum(part, &input))?;
            Ok(widened.update_data(|expression| name.restore(expression)))
        })?;
        if !widened.transformed {
            return Ok(widened);
        }
        let node = widened.data.recompute_schema()?;
        // A later step removes the column that tells grouping sets apart.
        let columns = wanted
            .iter()
            .filter(|(_, field)| field.name() != Aggregate::INTERNAL_GROUPING_ID);
        let columns = columns.map(|(table, field)| {
            let value = Expr::from((table, field)).cast_to(field.data_type(), node.schema())?;
            Ok(match value {
                Expr::Cast(_) => value.alias(field.name()),
                column => column,
            })
        });
        let columns = columns.collect::<EngineResult<_>>()?;
        Ok(Transformed::yes(LogicalPlan::Projection(
            Projection::try_new(columns, Arc::new(node))?,
        )))
    })?;
    Ok(checked.data)
}

fn widen_sum(mut expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    let argument = match &mut expression {
        Expr::AggregateFunction(call) if call.func.name() == "sum" => call.params.args.first_mut(),
        Expr::WindowFunction(call) if call.fun.name() == "sum" => {
            // The only implementation of this one has 64 bits, and wraps around.
            if call.params.distinct && !call.params.window_frame.is_ever_expanding() {
                return Err(Error::refused(
                    "sum(distinct …) over a sliding frame is not supported",
                    "begin the frame at `unbounded preceding`, or join the table with itself",
                )
                .into());
            }
            call.params.args.first_mut()
        }
        _ => None,
    };
    let is_integer = |value: &Expr| {
        value
            .get_type(input)
            .is_ok_and(|found| found == DataType::Int64)
    };
    Ok(match argument.filter(|value| is_integer(value)) {
        Some(value) => {
            *value = cast(value.clone(), WIDE);
            Transformed::yes(expression)
        }
        None => Transformed::no(expression),
    })
}
