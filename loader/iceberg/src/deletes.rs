//! Files of position deletes, each for one data file.

use arrow_schema::SchemaRef;

use crate::manifest::DataFile;
use crate::schema::{Field, Schema, Type};

/// The ids that the specification reserves for the two columns.
const FILE_PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;
pub(crate) const POSITION_DELETES: i64 = 1;
pub(crate) const EQUALITY_DELETES: i64 = 2;

/// The columns of such a file.
#[must_use]
pub fn schema() -> SchemaRef {
    Schema::new(vec![
        Field::new(FILE_PATH_ID, "file_path", true, Type::String),
        Field::new(POSITION_ID, "pos", true, Type::Long),
    ])
    .to_arrow()
}

impl DataFile {
    /// Makes it the deletes of one data file. Readers match the two by the bounds of `file_path`.
    #[must_use]
    pub fn deleting_from(mut self, uri: &str) -> Self {
        self.content = POSITION_DELETES;
        for bounds in [
            &mut self.metrics.lower_bounds,
            &mut self.metrics.upper_bounds,
        ] {
            bounds.retain(|(id, _)| *id != FILE_PATH_ID);
            bounds.push((FILE_PATH_ID, uri.into()));
        }
        self
    }

    /// Returns the only data file that these deletes concern, if there is one.
    pub(crate) fn referenced_file(&self) -> Option<String> {
        let lower = self
            .metrics
            .lower_bounds
            .iter()
            .find(|(id, _)| *id == FILE_PATH_ID)?;
        String::from_utf8(lower.1.clone()).ok().filter(|_| {
            self.content == POSITION_DELETES && self.metrics.upper_bounds.contains(lower)
        })
    }
}
