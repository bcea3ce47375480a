//! Checks that a statement gives the right rows when it runs piece by piece on endless streams.

use std::collections::HashSet;

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, FetchType, JoinType, LogicalPlan, SkipType};

use crate::error::{Error, quoted};
use crate::expressions;
use crate::settings::Window;

pub(super) fn no_stream() -> Error {
    Error::refused(
        "only a `select` whose first table is a topic or a job can keep running",
        "put the stream right after `from`, or leave out --follow and --window",
    )
}

/// Returns the name of the leftmost table.
pub(super) fn first_table(plan: &LogicalPlan) -> Option<String> {
    match plan {
        LogicalPlan::TableScan(scan) => Some(scan.table_name.table().to_owned()),
        LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) => None,
        _ => plan.inputs().into_iter().find_map(first_table),
    }
}

/// Returns the name of every column that the statement mentions, of any table.
pub(super) fn used_columns(plan: &LogicalPlan) -> Result<HashSet<String>, Error> {
    let mut names = HashSet::new();
    expressions::for_each(plan, |part| {
        if let Expr::Column(column) | Expr::OuterReferenceColumn(_, column) = part {
            names.insert(column.name.clone());
        }
    })?;
    Ok(names)
}

/// Checks a statement whose first table is the first of `streams`. Without windows, a `limit` at its top is returned
/// separately, because it counts across executions.
pub(super) fn check(
    plan: LogicalPlan,
    streams: &[&str],
    window: Option<&Window>,
) -> Result<(LogicalPlan, Option<usize>), Error> {
    if let Some(window) = window {
        check_windowed(&plan, streams, window)?;
        return Ok((plan, None));
    }
    let (plan, limit) = match &plan {
        LogicalPlan::Limit(limit) => match (limit.get_skip_type()?, limit.get_fetch_type()?) {
            (SkipType::Literal(0), FetchType::Literal(rows)) => {
                (LogicalPlan::clone(&limit.input), rows)
            }
            _ => (plan, None),
        },
        _ => (plan, None),
    };
    check_row_by_row(&plan, streams)?;
    Ok((plan, limit))
}

/// Returns true if a plan reads one of `tables`, also in a subquery.
fn reads(plan: &LogicalPlan, tables: &[&str]) -> bool {
    let found = plan.apply_with_subqueries(|node| match node {
        LogicalPlan::TableScan(scan) if tables.contains(&scan.table_name.table()) => {
            Ok(TreeNodeRecursion::Stop)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    });
    matches!(found, Ok(TreeNodeRecursion::Stop))
}

/// Returns true if each execution would return rows that come from none of `tables`, and so repeat them.
fn repeats_rows(node: &LogicalPlan, tables: &[&str]) -> bool {
    let is_other = |input: &LogicalPlan| !reads(input, tables);
    match node {
        _ if is_other(node) => false,
        LogicalPlan::Union(_) => node.inputs().into_iter().any(is_other),
        LogicalPlan::Join(join) => match join.join_type {
            JoinType::Inner => false,
            JoinType::Full => is_other(&join.left) || is_other(&join.right),
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => {
                is_other(&join.right)
            }
            _ => is_other(&join.left),
        },
        _ => false,
    }
}

fn repetition() -> Error {
    Error::refused(
        "the statement would repeat the rows of another table for ever, through an outer join or a union",
        "put the stream first, and join the other tables with `join` or `left join`",
    )
}

fn check_windowed(plan: &LogicalPlan, streams: &[&str], window: &Window) -> Result<(), Error> {
    let (first, others) = streams.split_at(1);
    let windowed = match (others.first(), window.within) {
        (Some(other), None) => {
            return Err(Error::refused(
                format!(
                    "{other} is a second stream, so the statement must say which of its rows belong to a window"
                ),
                format!(
                    "to look rows up by their keys, join newest({}); or add --within 5m for its rows up to 5 minutes \
                     before or after the window, or --within 0s for a union",
                    quoted(other)
                ),
            ));
        }
        (None, Some(_)) => {
            return Err(Error::refused(
                "--within applies to a second stream, and the statement has none",
                "leave it out; a job, a compacted topic or newest(TOPIC) is a lookup table, and the first table has only the window's rows",
            ));
        }
        (Some(_), Some(within)) if !within.is_zero() => first,
        _ => streams,
    };
    match plan.exists(|node| Ok(repeats_rows(node, windowed)))? {
        true => Err(repetition()),
        false => Ok(()),
    }
}

/// Checks that each result row depends on a single record of the streams.
fn check_row_by_row(node: &LogicalPlan, streams: &[&str]) -> Result<(), Error> {
    if !reads(node, streams) {
        return Ok(());
    }
    let mut has_stream_in_subquery = false;
    node.apply_subqueries(|subquery| {
        has_stream_in_subquery |= reads(subquery, streams);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let blocking = match node {
        _ if has_stream_in_subquery => Some("a subquery over a stream"),
        LogicalPlan::Join(join) if reads(&join.left, streams) && reads(&join.right, streams) => {
            let other = quoted(streams.last().copied().unwrap_or_default());
            return Err(Error::refused(
                "a join of two endless streams needs a bound in time",
                format!(
                    "to look rows up by their keys, join newest({other}); to match events that are close in time, add \
                     --window 1m --within 5m"
                ),
            ));
        }
        _ if repeats_rows(node, streams) => return Err(repetition()),
        LogicalPlan::TableScan(_)
        | LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Unnest(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::Union(_) => None,
        LogicalPlan::Aggregate(_) => Some("an aggregate"),
        LogicalPlan::Sort(_) => Some("`order by`"),
        LogicalPlan::Distinct(_) => Some("`distinct`"),
        LogicalPlan::Window(_) => Some("`over`"),
        LogicalPlan::Limit(_) => Some("`offset`, or `limit` in a subquery,"),
        _ => Some("the statement"),
    };
    if let Some(operation) = blocking {
        return Err(Error::refused(
            format!(
                "{operation} needs all rows, and would never return any from an endless stream"
            ),
            "add --window 1m to run the statement once for each minute, or leave out --follow",
        ));
    }
    node.inputs()
        .into_iter()
        .try_for_each(|input| check_row_by_row(input, streams))
}
