//! Converts the JSON and the times in sort keys, set operations, join keys and `in (select …)`, whose types only the plan shows.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, JoinConstraint};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable as _, Join, LogicalPlan, LogicalPlanBuilder, SortExpr, Subquery,
    WindowFrameBound, WindowFrameUnits, cast,
};

use super::TypedPlanner;
use super::time_operands::LOCAL_TIME;
use super::time_text::is_text;
use super::value_functions::ValueFunction;
use crate::expressions::rewrite_node;
use crate::json::JSON;
use crate::statement::Conversion;

fn text(json: Expr) -> Expr {
    ValueFunction::Text.call(vec![json])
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

impl TypedPlanner {
    pub(crate) fn convert_keys(
        &self,
        mut node: LogicalPlan,
    ) -> EngineResult<Transformed<LogicalPlan>> {
        match &mut node {
            LogicalPlan::Sort(sort) => sort.expr = self.sort_keys(&sort.expr, sort.input.schema()),
            LogicalPlan::Distinct(Distinct::On(distinct)) => {
                if let Some(keys) = &mut distinct.sort_expr {
                    let within_groups = keys.split_off(distinct.on_expr.len().min(keys.len()));
                    keys.extend(self.sort_keys(&within_groups, distinct.input.schema()));
                }
            }
            LogicalPlan::Union(union) => {
                for input in &mut union.inputs {
                    *input = like_first(input, &union.schema)?;
                }
            }
            LogicalPlan::Join(join) => self.convert_join_keys(join)?,
            _ => {}
        }
        rewrite_node(node, |mut part, schema| {
            match &mut part {
                Expr::WindowFunction(call) => {
                    self.convert_range_key(&mut call.params, schema)?;
                    call.params.order_by = self.sort_keys(&call.params.order_by, schema);
                }
                Expr::AggregateFunction(call) if !call.params.distinct => {
                    call.params.order_by = self.sort_keys(&call.params.order_by, schema);
                }
                Expr::InSubquery(test) => {
                    self.convert_members(&mut test.expr, &mut test.subquery, schema)?;
                }
                Expr::SetComparison(test) => {
                    self.convert_members(&mut test.expr, &mut test.subquery, schema)?;
                    // `DataFusion` would confuse a column with the one of the same name outside.
                    let values = LogicalPlanBuilder::from(Arc::clone(&test.subquery.subquery));
                    test.subquery.subquery = Arc::new(values.alias("compared values")?.build()?);
                }
                _ => return Ok(Transformed::no(part)),
            }
            Ok(Transformed::yes(part))
        })
    }

    /// Sorts JSON by its numbers and then as text, and text by its times.
    fn sort_keys(&self, keys: &[SortExpr], schema: &DFSchema) -> Vec<SortExpr> {
        let converted = |key: &SortExpr| {
            let value = key.expr.clone();
            match value.get_type(schema) {
                Ok(JSON) => vec![
                    key.with_expr(ValueFunction::SortNumber.call(vec![value.clone()])),
                    key.with_expr(self.sort_key(text(value))),
                ],
                _ if is_text(&value, schema) => {
                    self.note_order_of_numbers(&[&value]);
                    vec![key.with_expr(self.sort_key(value))]
                }
                _ => vec![key.clone()],
            }
        };
        keys.iter().flat_map(converted).collect()
    }

    /// Gives the key of a frame such as `range interval '5 minutes' preceding` the type in which its distances count.
    fn convert_range_key(
        &self,
        call: &mut WindowFunctionParams,
        schema: &DFSchema,
    ) -> EngineResult<()> {
        let frame = &call.window_frame;
        let distances = Vec::from_iter(
            [&frame.start_bound, &frame.end_bound]
                .into_iter()
                .filter_map(|bound| match bound {
                    WindowFrameBound::Preceding(distance)
                    | WindowFrameBound::Following(distance) => distance.try_as_str()?,
                    WindowFrameBound::CurrentRow => None,
                }),
        );
        let ([key], WindowFrameUnits::Range, [distance, ..]) =
            (&mut call.order_by[..], frame.units, &distances[..])
        else {
            return Ok(());
        };
        let convert = |conversion, value| self.convert(conversion, value, &Expr::default(), schema);
        let has_days = |distance: &&str| {
            parse_interval_month_day_nano(distance)
                .is_ok_and(|interval| (interval.months, interval.days) != (0, 0))
        };
        key.expr = if distance.parse::<f64>().is_ok() {
            convert(Conversion::Number, key.expr.clone())?
        } else if key.expr.get_type(schema)? == DataType::Date32 {
            cast(key.expr.clone(), LOCAL_TIME)
        } else if distances.iter().any(has_days) {
            // `DataFusion` would leave a frame unbounded if its bound is a time that the clock skips or repeats.
            convert(
                Conversion::Local,
                convert(Conversion::Time, key.expr.clone())?,
            )?
        } else {
            convert(Conversion::Time, key.expr.clone())?
        };
        Ok(())
    }

    fn convert_join_keys(&self, join: &mut Join) -> EngineResult<()> {
        for (left, right) in &mut join.on {
            let types = [
                left.get_type(join.left.schema())?,
                right.get_type(join.right.schema())?,
            ];
            let are_times =
                types.iter().all(DataType::is_string) && self.are_equal_by_time(&[left, right]);
            for (key, own) in [left, right].into_iter().zip(&types) {
                if types.contains(&JSON) {
                    *key = as_text(key.clone(), own);
                }
                if are_times {
                    *key = self.sort_key(key.clone());
                }
            }
            // With `using`, the engine takes only columns as keys.
            if are_times || types.contains(&JSON) {
                join.join_constraint = JoinConstraint::On;
            }
        }
        Ok(())
    }

    fn convert_members(
        &self,
        value: &mut Expr,
        list: &mut Subquery,
        schema: &DFSchema,
    ) -> EngineResult<()> {
        let values = Arc::clone(&list.subquery);
        let Some(column) = values.schema().iter().next().map(Expr::from) else {
            return Ok(());
        };
        let unquoted = |value: &Expr, schema| {
            self.convert(Conversion::Text, value.clone(), &Expr::default(), schema)
        };
        let mut sought = unquoted(value, schema)?;
        let mut member = unquoted(&column, values.schema())?;
        if is_text(&sought, schema)
            && is_text(&member, values.schema())
            && self.are_equal_by_time(&[&sought, &member])
        {
            (sought, member) = (self.sort_key(sought), self.sort_key(member));
        }
        *value = sought;
        if member != column {
            list.subquery = Arc::new(
                LogicalPlanBuilder::from(values)
                    .project([member])?
                    .build()?,
            );
        }
        Ok(())
    }
}
