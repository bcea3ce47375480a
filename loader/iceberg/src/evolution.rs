//! Gives a writer's columns their ids in a table, and adds to the table what it lacks.
//!
//! A column keeps the id that it had in the writer's last file, whatever others have done to the table since: a renamed
//! column goes on under its new name, and a dropped one stays dropped until the table has its name again.

use crate::schema::{Field, Schema, Type};

/// Above the ids that a table reaches, and below those that Iceberg reserves. New fields inside a dropped column get them.
const FIRST_UNUSED_ID: i32 = 2_000_000_000;

/// The result of [`fit`].
#[derive(Debug)]
#[non_exhaustive]
pub struct FittedColumns {
    /// The writer's columns with their ids.
    pub written: Schema,
    /// The table's schema with the new and the widened columns.
    pub table: Schema,
    /// The highest id that the table has given.
    pub last_column_id: i32,
}

/// Fits `wanted` into a table. `earlier` are the writer's last columns. If `is_empty`, no row has the table's types, so a
/// column of another type is replaced.
///
/// # Errors
/// The first column that does not fit.
pub fn fit(
    mut wanted: Schema,
    earlier: &[Field],
    (table, last_column_id): (&Schema, i32),
    is_empty: bool,
) -> Result<FittedColumns, String> {
    let known = Schema::new(earlier.to_vec());
    let unused = known.all_fields().map(|field| field.id).max();
    let mut fitter = Fitter {
        last_column_id,
        last_unused_id: unused.unwrap_or(0).max(FIRST_UNUSED_ID),
        is_empty,
    };
    inherit_ids(&mut wanted.fields, earlier);
    let mut table = table.clone();
    fitter.fields("", &mut wanted.fields, &mut table.fields)?;
    Ok(FittedColumns {
        written: wanted,
        table,
        last_column_id: fitter.last_column_id,
    })
}

/// Returns the columns, and the fields of structs, that have another type in the table than their namesakes in `wanted`.
#[must_use]
pub fn retyped<'a>(wanted: &[Field], table: &'a [Field]) -> Vec<&'a Field> {
    /// Returns false if the types differ. A difference in a field of a struct only adds that field to `found`.
    fn compare<'a>(wanted: &Type, stored: &'a Type, found: &mut Vec<&'a Field>) -> bool {
        match (wanted, stored) {
            (Type::Struct(wanted), Type::Struct(stored)) => {
                found.extend(retyped(wanted, stored));
                true
            }
            (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) => {
                let mut pairs = wanted.children().iter().zip(stored.children());
                pairs.all(|(one, other)| compare(&one.field_type, &other.field_type, found))
            }
            _ => wanted == stored,
        }
    }

    let mut found = Vec::new();
    for field in wanted {
        if let Some(stored) = position_by_name(table, &field.name).and_then(|at| table.get(at))
            && !compare(&field.field_type, &stored.field_type, &mut found)
        {
            found.push(stored);
        }
    }
    found
}

/// Removes the columns, and the fields of structs, that have these ids.
pub fn remove(fields: &mut Vec<Field>, ids: &[i32]) {
    fn remove_inside(field: &mut Field, ids: &[i32]) {
        match &mut field.field_type {
            Type::Struct(inner) => remove(inner, ids),
            other => (other.children_mut().iter_mut()).for_each(|child| remove_inside(child, ids)),
        }
    }

    fields.retain(|field| !ids.contains(&field.id));
    for field in fields {
        remove_inside(field, ids);
    }
}

/// Gives the column with this id the type and the ids of `successor`. Its name, its place and its comment stay.
pub fn replace(fields: &mut [Field], id: i32, successor: &Field) {
    for column in fields.iter_mut().filter(|column| column.id == id) {
        column.id = successor.id;
        column.field_type.clone_from(&successor.field_type);
        make_optional(column);
    }
}

fn position_by_name(fields: &[Field], name: &str) -> Option<usize> {
    fields
        .iter()
        .position(|field| field.name == name)
        .or_else(|| {
            let name = name.to_lowercase();
            fields
                .iter()
                .position(|field| field.name.to_lowercase() == name)
        })
}

fn inherit_ids(fields: &mut [Field], earlier: &[Field]) {
    for field in fields {
        if let Some(before) = position_by_name(earlier, &field.name).and_then(|at| earlier.get(at))
        {
            field.id = before.id;
            inherit_ids(
                field.field_type.children_mut(),
                before.field_type.children(),
            );
        }
    }
}

/// Gives the next ids to the fields that have none.
fn number(field: &mut Field, last_id: &mut i32) {
    if field.id == 0 {
        *last_id += 1;
        field.id = *last_id;
    }
    for child in field.field_type.children_mut() {
        number(child, last_id);
    }
}

fn forget_ids(field: &mut Field) {
    field.id = 0;
    field
        .field_type
        .children_mut()
        .iter_mut()
        .for_each(forget_ids);
}

fn make_optional(field: &mut Field) {
    field.required = false;
    let keys = usize::from(matches!(field.field_type, Type::Map(_)));
    field
        .field_type
        .children_mut()
        .iter_mut()
        .skip(keys)
        .for_each(make_optional);
}

#[derive(Clone)]
struct Fitter {
    last_column_id: i32,
    last_unused_id: i32,
    is_empty: bool,
}

impl Fitter {
    fn fields(
        &mut self,
        prefix: &str,
        wanted: &mut [Field],
        table: &mut Vec<Field>,
    ) -> Result<(), String> {
        let inherited: Vec<i32> = wanted.iter().map(|field| field.id).collect();
        for field in &mut *wanted {
            let path = format!("{prefix}{}", field.name);
            let namesake = position_by_name(table, &field.name).and_then(|at| table.get(at));
            if field.id != 0
                && table.iter().all(|stored| stored.id != field.id)
                && let Some(namesake) = namesake.filter(|stored| !inherited.contains(&stored.id))
            {
                self.follow_namesake(&path, field, namesake);
            }
            let position = match field.id {
                0 => position_by_name(table, &field.name),
                id => table.iter().position(|stored| stored.id == id),
            };
            match position.and_then(|at| table.get_mut(at)) {
                Some(stored) if field.id == 0 && inherited.contains(&stored.id) => {
                    return Err(format!(
                        "another column of this job was renamed to `{path}` in the table"
                    ));
                }
                Some(stored) => {
                    let before = (field.clone(), self.last_column_id);
                    if let Err(problem) = self.field(&path, field, stored) {
                        if !self.is_empty || before.0.id != 0 {
                            return Err(problem);
                        }
                        (*field, self.last_column_id) = before;
                        *stored = self.new_column(field);
                    }
                }
                None if field.id == 0 => table.push(self.new_column(field)),
                None => number(field, &mut self.last_unused_id),
            }
        }
        let is_filled = |stored: &Field| wanted.iter().any(|field| field.id == stored.id);
        match table
            .iter()
            .find(|stored| stored.required && !is_filled(stored))
        {
            Some(stored) => Err(format!(
                "the table requires the column `{prefix}{}`, which the job does not fill",
                stored.name
            )),
            None => Ok(()),
        }
    }

    /// Lets a dropped column fill the one that has its name now, if it fits.
    fn follow_namesake(&self, path: &str, dropped: &mut Field, namesake: &Field) {
        let mut trial = dropped.clone();
        forget_ids(&mut trial);
        match self.clone().field(path, &mut trial, &mut namesake.clone()) {
            Ok(()) => forget_ids(dropped),
            Err(problem) => tracing::warn!("a column that was added again stays null: {problem}"),
        }
    }

    fn new_column(&mut self, field: &mut Field) -> Field {
        number(field, &mut self.last_column_id);
        let mut column = field.clone();
        make_optional(&mut column);
        column
    }

    fn field(&mut self, path: &str, field: &mut Field, stored: &mut Field) -> Result<(), String> {
        field.id = stored.id;
        if stored.required && !field.required {
            return Err(format!("the table requires `{path}`, which may be null"));
        }
        match (&mut field.field_type, &mut stored.field_type) {
            (Type::Struct(wanted), Type::Struct(table)) => {
                self.fields(&format!("{path}."), wanted, table)
            }
            (wanted @ Type::List(_), table @ Type::List(_))
            | (wanted @ Type::Map(_), table @ Type::Map(_)) => {
                let mut pairs = wanted.children_mut().iter_mut().zip(table.children_mut());
                pairs
                    .try_for_each(|(field, stored)| self.field(&format!("{path}[]"), field, stored))
            }
            // The writer converts the text of a whole column.
            (Type::String, Type::Uuid) if !path.contains(['.', '[']) => Ok(()),
            (wanted, table) if wanted == table || wanted.promotes_to(table) => Ok(()),
            (wanted, table) if table.promotes_to(wanted) => {
                *table = wanted.clone();
                Ok(())
            }
            (wanted, table) => Err(format!(
                "`{path}` is {table} in the table, which Iceberg cannot change to {wanted}"
            )),
        }
    }
}
