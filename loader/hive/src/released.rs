//! Released items that have successors. The crate only exports them.

use crate::{Column, Error, Metastore, Table, TableChange};

impl Metastore {
    /// Changes the types of these columns, or appends them, in the table and its partitions. Hive cannot select a
    /// field of a struct that a partition lacks.
    ///
    /// # Errors
    /// Those of [`Self::alter`].
    #[deprecated = "use `alter`"]
    pub async fn set_columns(&self, table: &mut Table, columns: &[Column]) -> Result<(), Error> {
        let change = TableChange {
            columns: columns.to_vec(),
            ..TableChange::default()
        };
        self.alter(table, &change).await
    }
}
