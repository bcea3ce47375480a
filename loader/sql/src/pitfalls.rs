//! Warnings about statements that are valid, but probably do not mean what their author thinks.

mod division;

use std::collections::BTreeSet;

use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan};

use crate::error::{Error, quoted};
use crate::expressions;
use crate::table::{Table, WHOLE_RECORD};

const HASH_DIGITS: usize = 64;

/// Warns of each column that the statement probably misuses.
pub(crate) fn warn_of_columns<'a>(
    plan: &LogicalPlan,
    tables: impl Iterator<Item = &'a Table>,
) -> Result<(), Error> {
    let (mut used, mut compared) = (BTreeSet::new(), BTreeSet::new());
    expressions::for_each(plan, |part| {
        used.extend(part.try_as_col().map(|column| column.name.clone()));
        let is_value = |literal: &Expr| {
            literal
                .as_literal()
                .is_some_and(|value| value.to_string().len() != HASH_DIGITS)
        };
        let operand = match part {
            Expr::BinaryExpr(BinaryExpr { left, right, .. }) if is_value(left) => right,
            Expr::BinaryExpr(BinaryExpr { left, right, .. }) if is_value(right) => left,
            Expr::Like(like) => &like.expr,
            Expr::InList(list) if list.list.iter().any(is_value) => &list.expr,
            _ => return,
        };
        let text = operand.schema_name().to_string();
        compared.extend(
            text.split(|c: char| !c.is_alphanumeric() && c != '_')
                .map(str::to_owned),
        );
    })?;
    for table in tables {
        if table.has_inferred_types {
            division::warn(plan, table)?;
        }

        let warn = |text: String| {
            table
                .omissions
                .observer
                .warn(&format!("{}: {text}", table.name));
        };
        let Some(schema) = table.present_schema() else {
            continue;
        };
        if used.contains(WHOLE_RECORD) && schema.privacy.is_some() {
            warn(format!(
                "`{WHOLE_RECORD}` lacks the values that `[privacy]` hides"
            ));
        }
        for path in schema.privacy.iter().flat_map(|rules| &rules.mask) {
            let renamed = schema
                .columns
                .iter()
                .filter(|column| column.json_key() == path)
                .map(|column| &*column.name);
            if path
                .rsplit('.')
                .take(1)
                .chain(renamed)
                .any(|name| compared.contains(name))
            {
                table.omissions.add(&table.name, &format!("comparisons of the masked `{path}` with a value, which cannot match"), 1, || "compare its hash: printf %s VALUE | openssl dgst -sha256 -hmac \"$(cat SECRET_FILE)\"".to_owned());
            }
        }
        for column in &schema.columns {
            let (name, field) = (&column.name, column.json_key());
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
        .filter(|table| tables.len() > 1 && table.is_topic() && !table.is_newest_only)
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
