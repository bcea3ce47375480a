//! Carries the leftovers of a table's times through a plan, in a hidden column beside each column that has such times.
//!
//! A leftover is the JSON that the rest column keeps for a value that its column cannot hold exactly. A value keeps its
//! leftovers while it is only selected, renamed, moved by an interval, taken out of a struct or a list, or put into a struct.
//! A value that is grouped or otherwise computed has none, and neither has a union or a struct with such a time, so that the
//! result still shows it as rounded.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray as _, LargeStringArray, ListArray, new_null_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field, TimestampMicrosecondType};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, RecursionUnnestOption, ScalarValue};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result as EngineResult;
use datafusion::functions::core::named_struct;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, Operator,
    Projection, TableScan, Union, Unnest, cast, lit,
};
use loader_rows::decode::json::elements;

use super::value_functions::ValueFunction;
use crate::array_function::ArrayFunction;
use crate::expressions::columns_of;
use crate::json::JSON;
use crate::table::fine_times::{has_microseconds, leftovers_name, lost_nanos};

/// The statement's tables by name, with their hidden columns of leftovers.
pub(crate) type TablesWithLeftovers = HashMap<String, Arc<dyn TableProvider>>;

pub(super) struct Carrier<'a> {
    pub(super) tables: &'a TablesWithLeftovers,
    /// Changes the expressions of one node, whose inputs have their leftovers by then.
    pub(super) rewrite: &'a dyn Fn(LogicalPlan) -> EngineResult<Transformed<LogicalPlan>>,
}

impl Carrier<'_> {
    /// Returns a plan with the same rows and columns, and with the hidden columns that can reach its result.
    pub(super) fn carry(&self, plan: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
        let plan = plan.map_subqueries(|subquery| self.carry(subquery))?;
        plan.transform_data(|plan| match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Projection(_)
            | LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Aggregate(_)
            | LogicalPlan::Join(_)
            | LogicalPlan::SubqueryAlias(_)
            | LogicalPlan::Unnest(_)
            | LogicalPlan::Distinct(Distinct::On(_)) => {
                let carried = plan.map_children(|input| self.carry(input))?;
                match carried.transformed {
                    true => carried.transform_data(self.rewrite)?.map_data(pass_on),
                    false => Ok(carried),
                }
            }

            // Its own rows may go by the name of a table.
            LogicalPlan::RecursiveQuery(_) => Ok(Transformed::no(plan)),

            // Another column would change the meaning of any other node.
            _ => plan.map_children(|input| {
                let columns = columns_of(input.schema());
                self.carry_and_select(input, columns)
            }),
        })
    }

    fn carry_and_select(
        &self,
        plan: LogicalPlan,
        columns: Vec<Expr>,
    ) -> EngineResult<Transformed<LogicalPlan>> {
        self.carry(plan)?
            .map_data(|plan| match plan.schema().fields().len() == columns.len() {
                true => Ok(plan),
                false => select(plan, columns),
            })
    }

    fn scan(&self, scan: TableScan) -> EngineResult<Transformed<LogicalPlan>> {
        let table = self.tables.get(scan.table_name.table());
        let Some(table) = table.filter(|table| table.schema() != scan.source.schema()) else {
            return Ok(Transformed::no(LogicalPlan::TableScan(scan)));
        };

        let source = provider_as_source(Arc::clone(table));
        let scan = LogicalPlanBuilder::scan(scan.table_name, source, None)?;
        scan.build().map(Transformed::yes)
    }

    /// Gives all inputs the same hidden columns.
    fn union(&self, union: Union) -> EngineResult<Transformed<LogicalPlan>> {
        let (mut carried, mut is_changed) = (Vec::new(), false);
        for input in &union.inputs {
            let plan = self.carry(LogicalPlan::clone(input))?;
            is_changed |= plan.transformed;
            carried.push((plan.data, columns_of(input.schema())));
        }
        if !is_changed {
            return Ok(Transformed::no(LogicalPlan::Union(union)));
        }

        let mut hidden = Vec::new();
        let none = lit(ScalarValue::LargeUtf8(None));
        for (position, (table, field)) in union.schema.iter().enumerate() {
            let values = carried
                .iter()
                .filter_map(|(plan, columns)| Some((columns.get(position)?, &**plan.schema())));
            let Some(leftovers) = leftovers_of_all(values) else {
                continue;
            };

            let name = leftovers_name(field.name());
            for ((_, columns), own) in carried.iter_mut().zip(leftovers) {
                let own = own.unwrap_or_else(|| none.clone());
                columns.push(own.alias_qualified(table.cloned(), &name));
            }
            hidden.push((table.cloned(), Arc::new(Field::new(name, JSON, true))));
        }

        let inputs = carried
            .into_iter()
            .map(|(plan, columns)| select(plan, columns).map(Arc::new));
        let hidden = DFSchema::new_with_metadata(hidden, HashMap::new())?;
        Ok(Transformed::yes(LogicalPlan::Union(Union {
            inputs: inputs.collect::<EngineResult<_>>()?,
            schema: Arc::new(union.schema.join(&hidden)?),
        })))
    }
}

pub(super) fn select(plan: LogicalPlan, columns: Vec<Expr>) -> EngineResult<LogicalPlan> {
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Lets a node return the hidden columns that its inputs have gained.
fn pass_on(node: LogicalPlan) -> EngineResult<LogicalPlan> {
    match node {
        LogicalPlan::Projection(Projection {
            expr,
            input,
            schema,
            ..
        }) => {
            let columns = with_hidden(expr, &schema, input.schema());
            Projection::try_new(columns, input).map(LogicalPlan::Projection)
        }
        LogicalPlan::Distinct(Distinct::On(first)) => {
            let columns = with_hidden(first.select_expr, &first.schema, first.input.schema());
            DistinctOn::try_new(first.on_expr, columns, first.sort_expr, first.input)
                .map(|first| LogicalPlan::Distinct(Distinct::On(first)))
        }
        LogicalPlan::Unnest(unnest) => unnest_with_hidden(unnest),
        other => other.recompute_schema(),
    }
}

/// Appends the leftovers of some selected `values`, whose names are in `output`.
fn with_hidden(mut values: Vec<Expr>, output: &DFSchema, input: &DFSchema) -> Vec<Expr> {
    let hidden = values
        .iter()
        .zip(output.iter())
        .filter_map(|(value, (table, field))| {
            let name = leftovers_name(field.name());
            Some(leftovers_of(value, input)?.alias_qualified(table.cloned(), name))
        });
    values.extend(Vec::from_iter(hidden));
    values
}

/// Unnests the leftovers of each list together with its elements.
fn unnest_with_hidden(mut unnest: Unnest) -> EngineResult<LogicalPlan> {
    let input = Arc::unwrap_or_clone(unnest.input);
    let mut columns = columns_of(input.schema());

    for list in unnest.options.recursions.clone() {
        let values = Expr::Column(list.input_column);
        let Some(leftovers) = leftovers_of(&values, input.schema()).filter(|_| list.depth == 1)
        else {
            continue;
        };

        let output = Column::from_name(leftovers_name(&list.output_column.name));
        let lists = Column::from_name(format!("{} as lists", output.name));
        columns.push(of_elements(values, leftovers).alias(&lists.name));
        unnest.exec_columns.push(lists.clone());
        unnest.options.recursions.push(RecursionUnnestOption {
            input_column: lists,
            output_column: output,
            depth: 1,
        });
    }

    let input = Arc::new(select(input, columns)?);
    Unnest::try_new(input, unnest.exec_columns, unnest.options).map(LogicalPlan::Unnest)
}

/// Returns the leftovers of a value that has times, as JSON in the value's shape. `input` has the hidden columns.
pub(super) fn leftovers_of(value: &Expr, input: &DFSchema) -> Option<Expr> {
    let call = match value {
        Expr::Alias(alias) => return leftovers_of(&alias.expr, input),
        Expr::Column(column) => {
            let (table, field) = input.qualified_field_from_column(column).ok()?;
            let name = leftovers_name(field.name());
            let mut columns = input.iter();
            let hidden = columns.find(|(own, field)| *own == table && *field.name() == name);
            return hidden.map(Expr::from);
        }
        Expr::BinaryExpr(sum) if matches!(sum.op, Operator::Plus | Operator::Minus) => {
            // Unlike an interval, a difference of two times has been rounded itself.
            let is_interval =
                |length: &Expr| matches!(length.get_type(input), Ok(DataType::Interval(_)));
            let operands = [(&sum.left, &sum.right), (&sum.right, &sum.left)];
            let (time, _) = operands.into_iter().find(|(_, other)| is_interval(other))?;
            let leftovers = leftovers_of(time, input)?;
            return Some(of_moved(value.clone(), Expr::clone(time), leftovers));
        }
        Expr::ScalarFunction(call) if has_microseconds(&value.get_type(input).ok()?) => call,
        _ => return None,
    };

    match (call.name(), &call.args[..]) {
        ("get_field", [outer, keys @ ..]) => {
            let member = |json, key: &Expr| {
                ValueFunction::Member.call(vec![json, cast(key.clone(), DataType::Utf8)])
            };
            Some(keys.iter().fold(leftovers_of(outer, input)?, member))
        }
        ("array_element", [list, index]) => {
            let leftovers = of_elements(list.clone(), leftovers_of(list, input)?);
            Some(array_element(leftovers, index.clone()))
        }
        ("named_struct", arguments) => {
            let (members, _) = arguments.as_chunks();
            let leftovers = leftovers_of_all(members.iter().map(|[_, value]| (value, input)))?;
            let named = members
                .iter()
                .zip(leftovers)
                .filter_map(|([name, _], leftovers)| Some([name.clone(), leftovers?]));
            let object = named_struct().call(named.flatten().collect());
            Some(ValueFunction::Json.call(vec![object]))
        }
        _ => None,
    }
}

/// Returns the leftovers of each of these values, if some have times and all of those have leftovers.
fn leftovers_of_all<'a>(
    values: impl Iterator<Item = (&'a Expr, &'a DFSchema)>,
) -> Option<Vec<Option<Expr>>> {
    let all = values.map(
        |(value, input)| match has_microseconds(&value.get_type(input).ok()?) {
            true => leftovers_of(value, input).map(Some),
            false => Some(None),
        },
    );
    all.collect::<Option<Vec<_>>>()
        .filter(|all| all.iter().any(Option::is_some))
}

/// Returns leftovers that give the `moved` times the nanoseconds of the original ones, as numbers since 1970.
fn of_moved(moved: Expr, times: Expr, leftovers: Expr) -> Expr {
    let shift = |[moved, times, leftovers]: [ArrayRef; 3], _: &DataType| {
        let in_micros = <dyn Array>::as_primitive_opt::<TimestampMicrosecondType>;
        let Some((moved, times)) = in_micros(&moved).zip(in_micros(&times)) else {
            return Ok(new_null_array(&JSON, leftovers.len()));
        };

        let rows = moved.iter().zip(times).zip(leftovers.as_string::<i64>());
        let shifted = rows.map(|((moved, time), json)| {
            Some(match lost_nanos(json?, time?) {
                Some(lost) => (i128::from(moved?) * 1_000 + i128::from(lost)).to_string(),
                // A leftover that cannot be read still marks its time as rounded.
                None => json?.to_owned(),
            })
        });
        Ok(Arc::new(LargeStringArray::from_iter(shifted)) as ArrayRef)
    };
    ArrayFunction::new("leftovers_of_moved_times", JSON)
        .adding_nulls(true)
        .call([moved, times, leftovers], shift)
}

/// Splits the leftovers of lists into one for each element, so that both have the same length.
fn of_elements(lists: Expr, leftovers: Expr) -> Expr {
    let split = |[lists, leftovers]: [ArrayRef; 2], _: &DataType| {
        let lists = lists
            .as_list_opt::<i32>()
            .into_iter()
            .flat_map(ListArray::iter);
        let (mut lengths, mut all) = (Vec::new(), Vec::new());
        for (list, json) in lists.zip(leftovers.as_string::<i64>()) {
            let length = list.map_or(0, |list| list.len());
            let own = json.and_then(elements).unwrap_or_default();
            all.extend((0..length).map(|at| own.get(at).copied().filter(|json| *json != "null")));
            lengths.push(length);
        }

        Ok(Arc::new(ListArray::try_new(
            Arc::new(Field::new_list_field(JSON, true)),
            OffsetBuffer::from_lengths(lengths),
            Arc::new(LargeStringArray::from(all)),
            None,
        )?) as ArrayRef)
    };
    ArrayFunction::new("leftovers_of_elements", DataType::new_list(JSON, true))
        .call([lists, leftovers], split)
}
