//! The changes between runs after which Hive would misread the earlier ones. A table has one type per column, and
//! Hive converts old files to it.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::history::Runs;
use loader_dataset::manifest::Manifest;

use crate::columns::{Column, ColumnType, TableSchema};
use crate::error::{Error, refused};
use crate::job::JobConfig;

/// Compares the next run's files with the newest run's files, and returns warnings.
///
/// # Errors
/// [`Error::Refused`] if the job has a table that would give wrong values or none.
pub(crate) fn check(
    job: &JobConfig,
    newest: &Manifest,
    planned: &TableSchema,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::from_iter(compatibility_change(job, newest));
    if job.hive_tables().next().is_none() {
        return Ok(warnings);
    }
    let TypeComparison {
        rounded,
        mut misread,
        rescaled,
        ..
    } = TypeComparison::between(newest, planned);
    misread.extend(rescaled);
    let declared = job.schema.as_ref();
    let is_declared = declared.is_some_and(|schema| !schema.columns.is_empty());
    if is_declared {
        misread.extend(rounded);
    } else {
        // Producers may promote an int to a double at any time, and small values stay exact.
        let remedy = |problem| {
            format!("{problem}; to keep them exact, rewind those runs and load them again")
        };
        warnings.extend(rounded.into_iter().map(remedy));
    }
    if misread.is_empty() {
        return Ok(warnings);
    }
    let remedy = match is_declared {
        true => {
            "run `logferry fix JOB`, or give the changed column another `name` and keep its `field`"
        }
        false => {
            "set `records.subject_version` to an earlier version, or declare the columns in `[schema]` and give the \
             changed one another `name`"
        }
    };
    Err(refused(
        format!(
            "the Hive table cannot follow this change: {}",
            misread.join("; ")
        ),
        remedy,
    ))
}

/// Describes a column that became a decimal before that was refused, or before the job had a table. It reads up to
/// `max_runs` of the oldest manifests, and one if the columns have not changed since.
pub(crate) async fn earlier_misreading(
    job: &JobConfig,
    place: &DatasetLocation,
    planned: &TableSchema,
    max_runs: usize,
) -> Result<Option<String>, Error> {
    let decimals = count_decimals(&planned.columns);
    if job.hive_tables().next().is_none() || decimals == 0 {
        return Ok(None);
    }
    let runs = Runs::of(place).await?;
    for number in runs.unread().iter().skip(runs.pruned()).take(max_runs) {
        // `verify` reports a damaged manifest.
        let Ok(run) = read_manifest(place, *number).await else {
            continue;
        };
        if run.data_files().next().is_none() || is_rewound(place, *number).await? {
            continue;
        }
        let rescaled = TypeComparison::between(&run, planned).rescaled;
        if !rescaled.is_empty() {
            return Ok(Some(format!(
                "{}, as in {}; rewind those runs and load them again, or copy the dataset into a table with `logferry convert`",
                rescaled.join("; "),
                number.directory()
            )));
        }
        if count_decimals(&run.schema.columns) == decimals {
            break;
        }
    }
    Ok(None)
}

fn count_decimals(columns: &[Column]) -> usize {
    columns
        .iter()
        .map(|column| decimals_in(&column.column_type))
        .sum()
}

fn decimals_in(column_type: &ColumnType) -> usize {
    match column_type {
        ColumnType::List(item) | ColumnType::Map(item) => decimals_in(&item.column_type),
        ColumnType::Struct(fields) | ColumnType::Union(fields) => count_decimals(fields),
        scalar => usize::from(matches!(scalar, ColumnType::Decimal { .. })),
    }
}

fn compatibility_change(job: &JobConfig, newest: &Manifest) -> Option<String> {
    let next = job.output.parquet.compatibility;
    let unreadable = if next.is_standard() { "later" } else { "those" };
    (next != newest.compatibility).then(|| {
        format!(
            "`output.parquet.compatibility` has changed, and the runs up to {} keep their files: Hive 3 cannot read \
             {unreadable} runs, and a query over both kinds needs the time zone UTC; `logferry rewind` and a load \
             rewrite the runs whose records the source still has",
            newest.number.directory()
        )
    })
}

/// Returns true if Hive takes both for one column.
fn is_same_name(one: &Column, other: &Column) -> bool {
    one.name.to_lowercase() == other.name.to_lowercase()
}

/// The way in which Hive finds the fields of a struct in a Parquet file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldMatching {
    ByName,
    /// Everywhere below a map or a list of lists.
    ByPosition,
}

struct TypeComparison {
    is_parquet: bool,
    /// The changes after which large values lose digits.
    rounded: Vec<String>,
    /// The changes after which any value may be wrong or unreadable.
    misread: Vec<String>,
    /// The changes after which Trino takes an integer for the digits of a decimal.
    rescaled: Vec<String>,
}

impl TypeComparison {
    fn between(earlier: &Manifest, planned: &TableSchema) -> Self {
        let mut comparison = Self {
            is_parquet: earlier.file_format.is_parquet(),
            rounded: Vec::new(),
            misread: Vec::new(),
            rescaled: Vec::new(),
        };
        comparison.compare_fields(
            "",
            &earlier.schema.columns,
            &planned.columns,
            FieldMatching::ByName,
        );
        comparison
    }

    fn compare_fields(
        &mut self,
        prefix: &str,
        old: &[Column],
        new: &[Column],
        matching: FieldMatching,
    ) {
        for old in old {
            let Some(new) = new.iter().find(|new| is_same_name(old, new)) else {
                continue;
            };
            let path = format!("{prefix}{}", new.name);
            if !self.is_parquet && old.name != new.name {
                self.misread.push(format!(
                    "with `{path}` for `{}`, Hive would read null in the Avro files of earlier runs",
                    old.name
                ));
            }
            self.compare(&path, &old.column_type, &new.column_type, matching);
        }
    }

    fn compare(&mut self, path: &str, old: &ColumnType, new: &ColumnType, matching: FieldMatching) {
        use ColumnType::{Decimal, Float64, Int32, Int64, List, Map, Struct, Union};
        match (old, new) {
            _ if old == new => {}
            (List(old_item), List(item)) | (Map(old_item), Map(item)) => {
                let has_structs = matches!(new, List(_)) && matches!(item.column_type, Struct(_) | Union(_));
                let matching = if has_structs { matching } else { FieldMatching::ByPosition };
                self.compare(&format!("{path}[]"), &old_item.column_type, &item.column_type, matching);
            }
            (Struct(old), Struct(new)) | (Union(old), Union(new)) => {
                if self.is_parquet
                    && matching == FieldMatching::ByPosition
                    && let Some(dropped) = old.iter().find(|old| !new.iter().any(|new| is_same_name(old, new)))
                {
                    self.misread.push(format!(
                        "without `{path}.{}`, Hive would show its earlier values in another field",
                        dropped.name
                    ));
                }
                self.compare_fields(&format!("{path}."), old, new, matching);
            }
            (Int32, Float64) if self.is_parquet => self.rounded.push(format!(
                "with `{path}` as float64, Hive rounds the integers of earlier runs that exceed 16,777,216"
            )),
            (Int32 | Int64, Decimal { .. }) if !self.is_parquet => self.misread.push(format!(
                "with `{path}` as a decimal, Hive could not read the Avro files of earlier runs"
            )),
            (Int32 | Int64, Decimal { scale: scale @ 1.., .. }) => self.rescaled.push(format!(
                "with `{path}` as a decimal, Trino reads the integers of earlier runs divided by 10^{scale}"
            )),
            _ => {}
        }
    }
}
