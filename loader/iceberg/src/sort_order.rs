//! The order in which a table wants the rows of each file.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::metadata::TableMetadata;

pub(crate) const ORDERS_KEY: &str = "sort-orders";
pub(crate) const DEFAULT_KEY: &str = "default-sort-order-id";

/// One version of the order. The default, whose id is 0, leaves rows unsorted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct SortOrder {
    /// Its id.
    pub order_id: i32,
    /// Its fields, the most significant first.
    pub fields: Vec<SortField>,
}

/// One value by which rows are sorted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct SortField {
    /// The id of the column that it is computed from.
    pub source_id: i32,
    /// Its function, as in a partition.
    pub transform: String,
    direction: String,
    null_order: String,
}

impl SortField {
    /// Sorts by a column's values. Null is the least of them, as by default in Iceberg.
    #[must_use]
    pub fn identity(source_id: i32, is_descending: bool) -> Self {
        Self {
            source_id,
            transform: "identity".to_owned(),
            direction: if is_descending { "desc" } else { "asc" }.to_owned(),
            null_order: if is_descending {
                "nulls-last"
            } else {
                "nulls-first"
            }
            .to_owned(),
        }
    }

    /// Returns its direction and the place of nulls.
    #[must_use]
    pub fn options(&self) -> arrow_schema::SortOptions {
        arrow_schema::SortOptions::new(
            self.direction.eq_ignore_ascii_case("desc"),
            self.null_order.eq_ignore_ascii_case("nulls-first"),
        )
    }
}

impl TableMetadata {
    pub(crate) fn sort_orders(&self) -> impl Iterator<Item = SortOrder> {
        let all = self
            .other
            .get(ORDERS_KEY)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        all.filter_map(|order| SortOrder::deserialize(order).ok())
    }

    /// The order for new files.
    #[must_use]
    pub fn sort_order(&self) -> SortOrder {
        let id = self.other.get(DEFAULT_KEY).and_then(Value::as_i64);
        self.sort_orders()
            .find(|order| Some(order.order_id.into()) == id)
            .unwrap_or_default()
    }
}
