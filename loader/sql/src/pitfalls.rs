//! Warnings about statements that are valid, but probably do not mean what their author thinks.

use std::collections::BTreeSet;

use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};

use crate::error::{Error, quoted};
use crate::expressions;
use crate::table::Table;

/// Warns of each column of JSON text that the statement compares with a value, because its strings have quotes.
pub(crate) fn warn_of_json_comparisons<'a>(
    plan: &LogicalPlan,
    tables: impl Iterator<Item = &'a Table>,
) -> Result<(), Error> {
    let mut compared = BTreeSet::new();
    expressions::for_each(plan, |part| {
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
        for name in table.json_columns().filter(|name| compared.contains(*name)) {
            table.omissions.observer.warn(&format!(
                "{}: `{name}` holds JSON text, whose strings have quotes; compare json_as_text({}) instead",
                table.name,
                quoted(name)
            ));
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
