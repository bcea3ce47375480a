//! Decides from the bounds of their columns which parts of a table cannot match a statement's filters.
//!
//! Pruning only saves work: the filters still run on every row. A bound that is unknown keeps its part.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{Array as _, ArrayRef, BooleanArray, Int64Array, UInt64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _, TryCast};
use datafusion::physical_optimizer::pruning::{
    PruningPredicate, PruningPredicateBuilder, PruningStatistics,
};

use super::equalities::Equality;

/// The filters of one scan. The default keeps everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pruner {
    predicate: Option<Arc<PruningPredicate>>,
    /// The names of the columns in the filters.
    columns: HashSet<String>,
    pub(super) equalities: Vec<Equality>,
}

/// The least and the greatest value of one column in each of several parts; null where they are unknown.
pub(super) struct Bounds {
    min: ArrayRef,
    max: ArrayRef,
    /// True if all rows of a part have one value, so that a null is that value.
    is_constant: bool,
}

impl Bounds {
    pub(super) fn new(min: ArrayRef, max: ArrayRef) -> Self {
        Self {
            min,
            max,
            is_constant: false,
        }
    }

    pub(super) fn constant(values: ArrayRef) -> Self {
        Self {
            min: Arc::clone(&values),
            max: values,
            is_constant: true,
        }
    }

    /// Takes the inclusive bounds of each part as numbers in the column's unit.
    pub(super) fn of_numbers(bounds: impl Iterator<Item = Option<(i64, i64)>>) -> Self {
        let (min, max): (Vec<_>, Vec<_>) = bounds.map(Option::unzip).unzip();
        Self::new(
            Arc::new(Int64Array::from(min)),
            Arc::new(Int64Array::from(max)),
        )
    }
}

impl Pruner {
    pub(super) fn new(state: &dyn Session, schema: &SchemaRef, filters: &[Expr]) -> Self {
        let predicate = || {
            let columns = DFSchema::try_from(Arc::clone(schema)).ok()?;
            let usable = filters
                .iter()
                .filter(|filter| !has_reordering_cast(filter, &columns));
            let filter = state
                .create_physical_expr(conjunction(usable.cloned())?, &columns)
                .ok()?;
            let builder = PruningPredicateBuilder::new().with_file_schema(Arc::clone(schema));
            builder.try_build(filter).ok().map(Arc::new)
        };
        let columns = filters.iter().flat_map(Expr::column_refs);
        Self {
            predicate: predicate(),
            equalities: filters.iter().filter_map(Equality::of).collect(),
            columns: columns.map(|column| column.name.clone()).collect(),
        }
    }

    pub(super) fn mentions(&self, column: &str) -> bool {
        self.columns.contains(column)
    }

    /// Returns for each of `count` parts whether it may hold a matching row.
    pub(super) fn may_match(
        &self,
        count: usize,
        bounds: impl Fn(&Field) -> Option<Bounds>,
    ) -> Vec<bool> {
        let verdicts = self.predicate.as_ref().and_then(|predicate| {
            let fields = predicate.schema().fields().iter();
            let mentioned = fields.filter(|field| self.mentions(field.name()));
            let columns = mentioned.filter_map(|field| Some((&**field, bounds(field)?)));
            let parts = PartBounds {
                count,
                columns: columns.collect(),
            };
            predicate.prune(&parts).ok()
        });
        verdicts.unwrap_or_else(|| vec![true; count])
    }
}

/// `DataFusion` casts a column's bounds, and takes them for bounds of the cast values. Those of `cast(ts as time)` are not.
fn has_reordering_cast(filter: &Expr, columns: &DFSchema) -> bool {
    let found = filter.exists(|part| match part {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => Ok(may_reorder(
            &expr.get_type(columns)?,
            &part.get_type(columns)?,
        )),
        _ => Ok(false),
    });
    found.unwrap_or(true)
}

fn may_reorder(from: &DataType, to: &DataType) -> bool {
    let is_quantity = |kind: &DataType| {
        kind.is_numeric()
            || matches!(
                kind,
                DataType::Timestamp(..) | DataType::Date32 | DataType::Date64
            )
    };
    // Between text and another type, `DataFusion` itself uses no bounds.
    let is_safe = from.is_string() || to.is_string() || (is_quantity(from) && is_quantity(to));
    !is_safe
}

/// Returns the part of `range` that is left after cutting off both ends as far as they cannot match.
pub(super) fn narrow(range: Range<i64>, may_match: impl Fn(Range<i64>) -> bool) -> Range<i64> {
    if range.is_empty() || !may_match(range.clone()) {
        return range.end..range.end;
    }
    // Moves `excluded` towards `included` for as long as the values that it passes cannot match.
    let bisect = |mut excluded: i64, mut included: i64| {
        while excluded.abs_diff(included) > 1 {
            let middle = excluded.midpoint(included);
            match may_match(excluded.min(middle)..excluded.max(middle)) {
                true => included = middle,
                false => excluded = middle,
            }
        }
        excluded
    };
    let start = bisect(range.start, range.end);
    start..bisect(range.end, start)
}

struct PartBounds<'a> {
    count: usize,
    columns: Vec<(&'a Field, Bounds)>,
}

impl PartBounds<'_> {
    fn of(&self, column: &Column) -> Option<&(&Field, Bounds)> {
        self.columns
            .iter()
            .find(|(field, _)| *field.name() == column.name)
    }
}

/// Each part counts as one row, which is null if a constant column is.
impl PruningStatistics for PartBounds<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        let (field, bounds) = self.of(column)?;
        cast(&bounds.min, field.data_type()).ok()
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        let (field, bounds) = self.of(column)?;
        cast(&bounds.max, field.data_type()).ok()
    }

    fn num_containers(&self) -> usize {
        self.count
    }

    fn null_counts(&self, column: &Column) -> Option<ArrayRef> {
        let (_, bounds) = self.of(column).filter(|(_, bounds)| bounds.is_constant)?;
        let nulls = (0..self.count).map(|part| u64::from(bounds.min.is_null(part)));
        Some(Arc::new(UInt64Array::from_iter_values(nulls)))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        Some(Arc::new(UInt64Array::from_value(1, self.count)))
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_narrows_to_its_first_and_last_match() {
        let of =
            |matches: &[i64]| narrow(10..100, |part| matches.iter().any(|at| part.contains(at)));
        assert_eq!(of(&[17, 60]), 17..61);
        assert_eq!(of(&[10, 99]), 10..100);
        assert_eq!(of(&[42]), 42..43);
        assert!(of(&[9, 100]).is_empty());
    }
}
