//! Makes intervals of equal length one key of a group, of `distinct` or of a correlated subquery.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, Filter, LogicalPlan, LogicalPlanBuilder, ident, when,
};

use super::extremes::Extreme;
use super::{INTERVAL, LENGTH_FUNCTION, is_interval, length, replace_by_lengths, sort_by_length};
use crate::expressions::columns_of;

pub(super) fn rewrite_node(mut node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let replacement = match &mut node {
        LogicalPlan::Aggregate(aggregate) => group_by_length(aggregate)?,
        LogicalPlan::Distinct(Distinct::All(input)) if has_interval(input) => group_by_length(
            &Aggregate::try_new(Arc::clone(input), columns_of(input.schema()), Vec::new())?,
        )?,
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let input = distinct.input.schema();
            let order = distinct.sort_expr.as_deref_mut().unwrap_or_default();
            let is_changed =
                replace_by_lengths(&mut distinct.on_expr, input) | sort_by_length(order, input);
            return Ok(Transformed::new_transformed(node, is_changed));
        }
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => {
            project_lengths(filter)?
        }
        _ => None,
    };
    Ok(replacement.map_or_else(|| Transformed::no(node), Transformed::yes))
}

fn has_interval(plan: &LogicalPlan) -> bool {
    plan.schema()
        .fields()
        .iter()
        .any(|field| *field.data_type() == INTERVAL)
}

/// Groups by the length of each interval, and shows one of the group's intervals as its key.
fn group_by_length(aggregate: &Aggregate) -> EngineResult<Option<LogicalPlan>> {
    let mut lengths = HashMap::new();
    let mut functions = aggregate.aggr_expr.clone();
    let mut results: Vec<_> = aggregate.schema.iter().map(Expr::from).collect();
    for (key, result) in grouping_set_to_exprlist(&aggregate.group_expr)?
        .into_iter()
        .zip(&mut results)
    {
        if !is_interval(key, aggregate.input.schema()) {
            continue;
        }
        let value = key.clone().unalias();
        let length_name = format!("__length_{}", lengths.len());
        let value_name = format!("__interval_{}", lengths.len());
        lengths.insert(key.to_string(), length(value.clone()).alias(&length_name));
        functions.push(
            Extreme::Longest
                .function()
                .call(vec![value])
                .alias(&value_name),
        );

        // A grouping set that omits the key shows null.
        let (table, name) = result.qualified_name();
        *result = when(ident(length_name).is_not_null(), ident(value_name))
            .end()?
            .alias_qualified(table, name);
    }
    if lengths.is_empty() {
        return Ok(None);
    }

    let by_length = |key: Expr| {
        Ok(Transformed::yes(
            lengths.get(&key.to_string()).cloned().unwrap_or(key),
        ))
    };
    let mut keys = Vec::new();
    for key in aggregate.group_expr.iter().cloned() {
        let replaced = match key {
            Expr::GroupingSet(_) => key.map_children(by_length)?,
            _ => by_length(key)?,
        };
        keys.push(replaced.data);
    }
    let grouped = Aggregate::try_new(Arc::clone(&aggregate.input), keys, functions)?;
    LogicalPlanBuilder::from(LogicalPlan::Aggregate(grouped))
        .project(results)?
        .build()
        .map(Some)
}

/// Turns the lengths in a correlated filter into columns, because `DataFusion` correlates an aggregate only by a bare column.
fn project_lengths(filter: &Filter) -> EngineResult<Option<LogicalPlan>> {
    let mut columns = columns_of(filter.input.schema());
    let predicate = filter.predicate.clone().transform_down(|part| {
        let is_length =
            matches!(&part, Expr::ScalarFunction(call) if call.name() == LENGTH_FUNCTION);
        if !is_length || part.contains_outer() {
            return Ok(Transformed::no(part));
        }
        let name = format!("__length_{}", columns.len());
        columns.push(part.alias(&name));
        Ok(Transformed::yes(ident(name)))
    })?;
    if !predicate.transformed {
        return Ok(None);
    }
    LogicalPlanBuilder::from(Arc::clone(&filter.input))
        .project(columns)?
        .filter(predicate.data)?
        .project(columns_of(filter.input.schema()))?
        .build()
        .map(Some)
}
