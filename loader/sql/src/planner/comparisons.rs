//! Plans comparisons and arithmetic by the types of their operands.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::planner::{PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    Expr, ExprSchemable as _, Operator, binary_expr, cast, lit, try_cast,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::time_operands::scaled_length;
use super::time_text::is_text;
use super::value_functions::ValueFunction;
use super::{TypedPlanner, decimals};
use crate::json::JSON;
use crate::statement::{Conversion, is_long_id};

/// The note on a number that has the spelling which a parameter gave it.
pub(super) const PARAMETER_TEXT: &str = "parameter";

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

fn spelling_of(number: &Expr) -> Option<&str> {
    match number {
        Expr::Literal(_, Some(notes)) => notes.inner().get(PARAMETER_TEXT).map(String::as_str),
        _ => None,
    }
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
        if let Some(time) = self.time_operand(operator, (value, own), (other, others), schema)? {
            return Ok(time);
        }
        if let Some((number, spelling)) = value.as_literal().zip(spelling_of(value)) {
            let is_text = *others == DataType::Utf8 || (*others == JSON && is_long_id(spelling));
            return Ok(if is_text {
                lit(spelling)
            } else {
                lit(number.clone())
            });
        }
        let is_computed = value.as_literal().is_none();
        let conversion = match own {
            &JSON | DataType::Utf8 if *others == DataType::Date32 && is_computed => {
                Conversion::Local
            }
            &JSON if is_arithmetic => Conversion::Number,
            // The parameter becomes text instead.
            &JSON if spelling_of(other).is_some_and(is_long_id) => Conversion::Text,
            DataType::Utf8 if matches!(other, Expr::Literal(_, Some(_))) => {
                return Ok(value.clone());
            }
            DataType::Utf8 if operator == Operator::Modulo && others.is_integer() => {
                return Ok(cast(value.clone(), DataType::Int64));
            }
            DataType::Utf8 if is_arithmetic && is_computed => Conversion::Number,
            // This type holds every integer exactly, and also a fraction.
            DataType::Utf8 if others.is_integer() && is_computed => {
                return Ok(cast(value.clone(), DataType::Decimal128(38, 18)));
            }
            // A float would make neighbouring ids equal.
            &JSON if matches!((operator, other.as_literal()), (Operator::Eq | Operator::NotEq, Some(ScalarValue::Int64(Some(id)))) if id.unsigned_abs() > 1 << f64::MANTISSA_DIGITS) =>
            {
                return Ok(try_cast(
                    ValueFunction::Text.call(vec![value.clone()]),
                    DataType::Int64,
                ));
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
        let (Some(operator), Ok(_), Ok(_)) = (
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
        // Text that has become a time may change what the other operand needs, and the reverse.
        let (left, right) = (
            self.operand(operator, &left, &right, schema)?,
            self.operand(operator, &right, &left, schema)?,
        );
        let left = self.operand(operator, &left, &right, schema)?;
        let right = self.operand(operator, &right, &left, schema)?;
        if let Some(scaled) = scaled_length(
            (&left, &left.get_type(schema)?),
            operator,
            (&right, &right.get_type(schema)?),
        ) {
            return Ok(PlannerResult::Planned(scaled));
        }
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
        if let Some(exact) = decimals::widened(&left, operator, &right, schema) {
            return Ok(PlannerResult::Planned(exact));
        }
        if !operator.is_numerical_operators()
            && is_text(&left, schema)
            && is_text(&right, schema)
            && let Some(test) = self.compared_as_times(&left, operator, &right)
        {
            return Ok(PlannerResult::Planned(test));
        }
        Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }))
    }
}
