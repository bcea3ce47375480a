//! The sums after a rewrite of the stored rows.

use loader_rows::columns::Column;
use loader_rows::field_counts::{root, type_at};
use loader_rows::untaken::{Kind, Untaken};

use super::{Drift, DriftKind, DriftSum};
use crate::manifest::{ColumnRewrite, QuarantineConfig};

/// The kinds of values that their column's type does not hold.
const UNFIT: [Kind; 2] = [Kind::MisfitValues, Kind::RoundedIntegers];

#[doc(hidden)]
impl Drift {
    /// Ends the sums whose values a rewrite has put into their columns.
    pub fn follow(&mut self, rewrite: &ColumnRewrite, limits: &QuarantineConfig) {
        let columns = &rewrite.columns.schema.columns;
        let is_read = |path: &str| columns.iter().any(|column| type_at(column, path).is_some());
        let roots = rewrite.roots();

        self.sums.retain_mut(|sum| match sum.kind {
            DriftKind::Misfits | DriftKind::MisfitNumbers if roots.contains(root(&sum.field)) => {
                sum.count = sum.count.min(count_unfit(&rewrite.leftovers, &sum.field));
                // The proposal was made for the former type.
                sum.edit.take_if(|edit| columns.contains(edit));
                sum.count > limits.alert_records
            }
            DriftKind::Unsampled => !is_read(&sum.field),
            DriftKind::Emptied => {
                let fills_it = |column: &Column| {
                    column.aliases.contains(&sum.field)
                        || (!column.aliases.is_empty() && column.json_key() == sum.field)
                };
                !columns.iter().any(fills_it)
            }
            _ => true,
        });
    }

    /// Raises the alert for each field of which a rewrite of so many `rows` has left more values unfit than it had `before`.
    pub fn add_displaced(
        &mut self,
        rewrite: &ColumnRewrite,
        rows: u64,
        before: &Untaken,
        limits: &QuarantineConfig,
    ) {
        let fields = UNFIT.iter().flat_map(|kind| rewrite.leftovers.names(*kind));
        for (field, _) in fields {
            let count = count_unfit(&rewrite.leftovers, field);
            if count.saturating_sub(count_unfit(before, field)) <= limits.alert_records {
                continue;
            }

            let key = (DriftKind::Misfits, field.clone());
            self.sums.retain(|sum| !sum.is_of(&key));
            self.sums.push(DriftSum {
                last_run: Some(rewrite.run),
                count,
                records: rows,
                ..DriftSum::new(DriftKind::Misfits, field, rewrite.run)
            });
        }
    }
}

fn count_unfit(untaken: &Untaken, field: &str) -> u64 {
    let names = UNFIT.iter().flat_map(|kind| untaken.names(*kind));
    names
        .filter(|(path, _)| *path == field)
        .map(|(_, tally)| tally.count)
        .sum()
}
