//! Warnings about statements that are valid, but probably do not mean what their author thinks.

use std::collections::BTreeSet;

use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use loader_rows::columns::ColumnType;

use crate::error::{Error, quoted};
use crate::expressions;
use crate::table::Table;

/// Warns of each column that the statement probably misuses.
pub(crate) fn warn_of_columns<'a>(
    plan: &LogicalPlan,
    tables: impl Iterator<Item = &'a Table>,
) -> Result<(), Error> {
    let (mut used, mut compared) = (BTreeSet::new(), BTreeSet::new());
    expressions::for_each(plan, |part| {
        used.extend(part.try_as_col().map(|column| column.name.clone()));
        let operands = match part {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op != Operator::StringConcat => {
                vec![left, right]
            }
            Expr::Like(like) => vec![&like.expr],
            Expr::InList(list) => vec![&list.expr],
            _ => Vec::new(),
        };
        let columns = operands
            .into_iter()
            .filter_map(|operand| operand.try_as_col());
        compared.extend(columns.map(|column| column.name.clone()));
    })?;
    for table in tables {
        let warn = |text: String| {
            table
                .omissions
                .observer
                .warn(&format!("{}: {text}", table.name));
        };
        for column in table.columns() {
            let (name, field) = (&column.name, column.json_key());
            if column.column_type == ColumnType::Json && compared.contains(name) {
                warn(format!(
                    "`{name}` holds JSON text, whose strings have quotes; compare json_as_text({}) instead",
                    quoted(name)
                ));
            }
            if table.has_derived_key(field) && used.contains(field) && !used.contains(name) {
                warn(format!(
                    "`{field}` is a key of the dataset's paths; the records' field of that name is the column `{name}`"
                ));
            }
        }
    }
    Ok(())
}

/// Warns of each compacted topic in a query of several tables, because a join matches all versions of a key.
pub(crate) async fn warn_of_compacted_topics(tables: &[Table]) {
    for table in tables
        .iter()
        .filter(|table| tables.len() > 1 && table.archive.is_none() && !table.is_newest_only)
    {
        // A query needs no right to read the settings.
        if table.is_compacted().await.unwrap_or(false) {
            table.omissions.observer.warn(&format!(
                "{} is compacted, and has every version of a key that is still in its log; for the newest, join newest({})",
                table.name,
                quoted(&table.name)
            ));
        }
    }
}
