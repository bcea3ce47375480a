//! Plans the operators whose meaning depends on their operands' types, so that a statement means the same whether a field is a
//! typed column, a struct or JSON text.

mod comparisons;
mod conversions;
mod decimals;
mod exact_times;
mod keys;
mod leftovers;
mod paths;
mod time_operands;
mod time_text;
mod typed_times;
mod value_functions;

use std::sync::Arc;

use datafusion::arrow::datatypes::Field;
use datafusion::common::{DFSchema, TableReference};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{Expr, GetFieldAccess, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use self::value_functions::ValueFunction;
use crate::observer::Omissions;
use crate::statement::Conversion;
use crate::text_kinds::TextKinds;
use crate::times::Zone;

#[derive(Debug)]
pub(crate) struct TypedPlanner {
    pub(crate) zone: Arc<str>,
    pub(crate) zone_rules: Zone,
    pub(crate) text_kinds: TextKinds,
    /// True if the tables have all fields that the statement names and some record has.
    pub(crate) knows_all_fields: bool,
    pub(crate) omissions: Arc<Omissions>,
}

impl ExprPlanner for TypedPlanner {
    fn plan_binary_op(
        &self,
        raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawBinaryExpr>> {
        let planned = match &raw.op {
            BinaryOperator::Custom(name) if let Some(conversion) = Conversion::named(name) => {
                Some(self.convert(conversion, raw.left.clone(), &raw.right, schema)?)
            }
            BinaryOperator::Arrow => self.arrow(&raw.left, &raw.right, schema)?,
            BinaryOperator::LongArrow => self
                .arrow(&raw.left, &raw.right, schema)?
                .map(|value| self.convert(Conversion::Unquoted, value, &raw.right, schema))
                .transpose()?,
            _ => return self.operator(raw, schema),
        };
        Ok(planned.map_or(PlannerResult::Original(raw), PlannerResult::Planned))
    }

    fn plan_field_access(
        &self,
        raw: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> EngineResult<PlannerResult<RawFieldAccessExpr>> {
        let planned = match &raw.field_access {
            GetFieldAccess::NamedStructField { name } => {
                Some(paths::field(raw.expr.clone(), lit(name.clone()), schema)?)
            }
            GetFieldAccess::ListIndex { key } => paths::element(&raw.expr, key, schema)?,
            GetFieldAccess::ListRange { .. } => None,
        };
        Ok(planned.map_or(PlannerResult::Original(raw), PlannerResult::Planned))
    }

    fn plan_compound_identifier(
        &self,
        field: &Field,
        qualifier: Option<&TableReference>,
        names: &[String],
    ) -> EngineResult<PlannerResult<Vec<Expr>>> {
        let schema = DFSchema::new_with_metadata(
            vec![(qualifier.cloned(), Arc::new(field.clone()))],
            [].into(),
        )?;
        let column = Expr::Column((qualifier, field).into());
        let planned = names.iter().try_fold(column, |value, name| {
            paths::field(value, lit(name), &schema)
        });
        // `DataFusion` drops an error of this method, so the expression fails when it is asked for its type.
        Ok(PlannerResult::Planned(planned.unwrap_or_else(|error| {
            ValueFunction::Missing(error.into()).call(vec![lit(field.name()), lit(names.join("."))])
        })))
    }
}
