//! Comparisons, arithmetic and sorting of JSON, of times in text, and of decimal literals.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::coalesce;
use datafusion::logical_expr::planner::{PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    Expr, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr, binary_expr,
    cast, lit, try_cast,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::TypedPlanner;
use super::paths::text_of;
use super::value_functions::ValueFunction;
use crate::expressions::rewrite_node;
use crate::intervals::INTERVAL;
use crate::json::JSON;
use crate::statement::Conversion;

const fn operator_of(syntax: &BinaryOperator) -> Option<Operator> {
    use BinaryOperator as B;
    Some(match syntax {
        B::Eq => Operator::Eq,
        B::NotEq => Operator::NotEq,
        B::Lt => Operator::Lt,
        B::LtEq => Operator::LtEq,
        B::Gt => Operator::Gt,
        B::GtEq => Operator::GtEq,
        B::Plus => Operator::Plus,
        B::Minus => Operator::Minus,
        B::Multiply => Operator::Multiply,
        B::Divide => Operator::Divide,
        B::Modulo => Operator::Modulo,
        _ => return None,
    })
}

/// Returns a literal with a time in the form that a cast reads. A date counts only as a bound.
fn time_literal(literal: &Expr, operator: Operator) -> Option<Expr> {
    let text = text_of(literal)
        .filter(|text| text.contains(':') || !matches!(operator, Operator::Eq | Operator::NotEq))?;
    [text.to_owned(), format!("{text}:00")]
        .into_iter()
        .find(|text| string_to_timestamp_nanos(text).is_ok())
        .map(lit)
}

/// Returns a literal with a fraction as the decimal that its digits spell.
fn decimal_literal(literal: &Expr) -> Option<Expr> {
    let ScalarValue::Float64(Some(number)) = literal.as_literal()? else {
        return None;
    };
    let text = Some(number.to_string()).filter(|text| text.len() <= 16)?;
    let (digits, scale) = (
        text.replace('.', ""),
        text.split('.').nth(1).map_or(0, str::len),
    );
    Some(lit(ScalarValue::Decimal128(
        Some(digits.parse().ok()?),
        digits.len().try_into().ok()?,
        scale.try_into().ok()?,
    )))
}

impl TypedPlanner {
    /// Converts `value` to what the operator needs beside `other`.
    fn operand(
        &self,
        operator: Operator,
        value: &Expr,
        other: &Expr,
        schema: &DFSchema,
    ) -> EngineResult<Expr> {
        let (own, others) = (&value.get_type(schema)?, &other.get_type(schema)?);
        let is_arithmetic = operator.is_numerical_operators();
        let conversion = match own {
            &JSON | DataType::Utf8
                if is_arithmetic && others.is_temporal() && value.as_literal().is_none() =>
            {
                Conversion::Time
            }
            &JSON | DataType::Utf8
                if *others == DataType::Date32 && value.as_literal().is_none() =>
            {
                Conversion::Local
            }
            DataType::Utf8
                if matches!(others, DataType::Duration(_) | &INTERVAL)
                    && !is_arithmetic
                    && value.as_literal().is_some() =>
            {
                return Ok(cast(value.clone(), INTERVAL));
            }
            // `DataFusion` would take the date's midnight in UTC.
            DataType::Date32
                if matches!(others, DataType::Timestamp(_, Some(_))) && &*self.zone != "UTC" =>
            {
                return Ok(cast(value.clone(), self.instant(TimeUnit::Microsecond)));
            }
            &JSON if is_arithmetic => Conversion::Number,
            // A float would make neighbouring ids equal.
            &JSON if matches!((operator, other.as_literal()), (Operator::Eq | Operator::NotEq, Some(ScalarValue::Int64(Some(id)))) if id.unsigned_abs() > 1 << f64::MANTISSA_DIGITS) =>
            {
                return Ok(try_cast(text(value.clone()), DataType::Int64));
            }
            &JSON if *others == JSON && !matches!(operator, Operator::Eq | Operator::NotEq) => {
                Conversion::Ordered
            }
            &JSON => Conversion::Like,
            _ if others.is_decimal()
                && operator != Operator::Divide
                && let Some(exact) = decimal_literal(value) =>
            {
                return Ok(exact);
            }
            _ => return Ok(value.clone()),
        };
        self.convert(conversion, value.clone(), other, schema)
    }

    pub(super) fn operator(
        &self,
        raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawBinaryExpr>> {
        let RawBinaryExpr { op, left, right } = raw;
        let (Some(operator), Ok(left_type), Ok(right_type)) = (
            operator_of(&op),
            left.get_type(schema),
            right.get_type(schema),
        ) else {
            let conversion = if matches!(op, BinaryOperator::And | BinaryOperator::Or) {
                Conversion::Truth
            } else {
                Conversion::Text
            };
            let convert = |value| self.convert(conversion, value, &Expr::default(), schema);
            return Ok(PlannerResult::Original(RawBinaryExpr {
                op,
                left: convert(left)?,
                right: convert(right)?,
            }));
        };
        let is_arithmetic = operator.is_numerical_operators();
        let (left, right) = (
            self.operand(operator, &left, &right, schema)?,
            self.operand(operator, &right, &left, schema)?,
        );
        if matches!(
            operator,
            Operator::Plus | Operator::Minus | Operator::Multiply
        ) && let Some((left, right)) = decimal_literal(&left).zip(decimal_literal(&right))
        {
            return Ok(PlannerResult::Planned(cast(
                binary_expr(left, operator, right),
                DataType::Float64,
            )));
        }
        if !is_arithmetic
            && left_type.is_string()
            && right_type.is_string()
            && time_literal(&left, operator)
                .xor(time_literal(&right, operator))
                .is_some()
        {
            let time = |value: &Expr| {
                try_cast(
                    time_literal(value, operator).unwrap_or_else(|| value.clone()),
                    self.instant(TimeUnit::Microsecond),
                )
            };
            // Text that is no time is still compared as text.
            return Ok(PlannerResult::Planned(coalesce(vec![
                binary_expr(time(&left), operator, time(&right)),
                binary_expr(left, operator, right),
            ])));
        }
        Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }))
    }
}

fn text(json: Expr) -> Expr {
    ValueFunction::Text.call(vec![json])
}

/// Sorts JSON by its numbers, and then by its text.
fn sort_keys(keys: &[SortExpr], schema: &DFSchema) -> Vec<SortExpr> {
    keys.iter()
        .flat_map(|key| match key.expr.get_type(schema) {
            Ok(JSON) => vec![
                key.with_expr(ValueFunction::SortNumber.call(vec![key.expr.clone()])),
                key.with_expr(text(key.expr.clone())),
            ],
            _ => vec![key.clone()],
        })
        .collect()
}

fn as_text(value: Expr, own: &DataType) -> Expr {
    if *own == JSON {
        text(value)
    } else {
        cast(value, DataType::Utf8)
    }
}

/// Gives an input of a union JSON in exactly those columns in which the first has it.
fn like_first(input: &Arc<LogicalPlan>, first: &DFSchema) -> EngineResult<Arc<LogicalPlan>> {
    let columns = Vec::from_iter(input.schema().iter().zip(first.fields()).map(
        |((table, own), wanted)| {
            let value = Expr::from((table, own));
            match (*own.data_type() == JSON, *wanted.data_type() == JSON) {
                (true, false) => text(value).alias_qualified(table.cloned(), own.name()),
                (false, true) => ValueFunction::Json
                    .call(vec![value])
                    .alias_qualified(table.cloned(), own.name()),
                _ => value,
            }
        },
    ));
    if columns.iter().all(|column| column.try_as_col().is_some()) {
        return Ok(Arc::clone(input));
    }
    Ok(Arc::new(
        LogicalPlanBuilder::from(Arc::clone(input))
            .project(columns)?
            .build()?,
    ))
}

/// Converts the JSON in a node's sort keys, set operations, join keys and `in (select …)`, whose types only the plan shows.
pub(crate) fn json_in_node(mut node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    match &mut node {
        LogicalPlan::Sort(sort) => sort.expr = sort_keys(&sort.expr, sort.input.schema()),
        LogicalPlan::Union(union) => {
            for input in &mut union.inputs {
                *input = like_first(input, &union.schema)?;
            }
        }
        LogicalPlan::Join(join) => {
            for (left, right) in &mut join.on {
                let types = [
                    left.get_type(join.left.schema())?,
                    right.get_type(join.right.schema())?,
                ];
                for (key, own) in [left, right]
                    .into_iter()
                    .zip(&types)
                    .filter(|_| types.contains(&JSON))
                {
                    *key = as_text(key.clone(), own);
                }
            }
        }
        _ => {}
    }
    rewrite_node(node, |mut part, schema| {
        match &mut part {
            Expr::WindowFunction(call) => {
                call.params.order_by = sort_keys(&call.params.order_by, schema);
            }
            Expr::AggregateFunction(call) if !call.params.distinct => {
                call.params.order_by = sort_keys(&call.params.order_by, schema);
            }
            Expr::InSubquery(test) => {
                if test.expr.get_type(schema)? == JSON {
                    *test.expr = text(*test.expr.clone());
                }
                let values = Arc::clone(&test.subquery.subquery);
                if let Some(column) = values
                    .schema()
                    .iter()
                    .next()
                    .filter(|(_, field)| *field.data_type() == JSON)
                {
                    test.subquery.subquery = Arc::new(
                        LogicalPlanBuilder::from(Arc::clone(&values))
                            .project([text(column.into())])?
                            .build()?,
                    );
                }
            }
            _ => return Ok(Transformed::no(part)),
        }
        Ok(Transformed::yes(part))
    })
}
