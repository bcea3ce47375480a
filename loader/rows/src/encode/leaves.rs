//! The rows of a row group, one leaf column at a time.
//!
//! A leaf is a column of the file: a plain column, or one plain field of a nested column together with the lists,
//! maps and structs around it. An encoder that asks for one leaf after the other never needs the whole row group.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, RecordBatch, StructArray};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, Schema};
use parquet::schema::types::ColumnPath;

use super::row_groups::column_bytes;
use super::{EncodeError, RowGroupCut};

/// One leaf of a schema.
#[derive(Debug)]
pub struct Leaf {
    /// Its position among the schema's leaves.
    pub number: usize,
    /// Its top-level field, with every struct reduced to the one child that leads to the leaf.
    pub field: FieldRef,
    /// The position of the column, then of the child in each struct.
    path: Vec<usize>,
    /// The leading columns of `field` that an earlier leaf has too. Arrow has no map without keys, so each
    /// leaf of a map's values brings them along.
    pub(super) repeated_keys: usize,
}

/// The rows of one row group in pieces of any size, wherever they are kept.
pub trait LeafSource {
    /// The number of rows in all pieces.
    fn rows(&self) -> usize;

    /// The values of a leaf in the piece with this number; None after the last piece.
    ///
    /// # Errors
    /// The piece cannot be read, or has another schema.
    fn piece(&mut self, number: usize, leaf: &Leaf) -> Result<Option<ArrayRef>, EncodeError>;
}

impl LeafSource for &[RecordBatch] {
    fn rows(&self) -> usize {
        self.iter().map(RecordBatch::num_rows).sum()
    }

    fn piece(&mut self, number: usize, leaf: &Leaf) -> Result<Option<ArrayRef>, EncodeError> {
        self.get(number).map(|batch| leaf.of(batch)).transpose()
    }
}

impl Leaf {
    /// The leaves of a schema in file order.
    #[must_use]
    pub fn all(schema: &Schema) -> Vec<Self> {
        let mut leaves = leaves_among(schema.fields());
        for (number, leaf) in leaves.iter_mut().enumerate() {
            leaf.number = number;
        }
        leaves
    }

    /// The leaf's values in a batch, without a copy.
    ///
    /// # Errors
    /// The batch has another schema.
    pub fn of(&self, batch: &RecordBatch) -> Result<ArrayRef, EncodeError> {
        Ok(pick(batch.columns(), &self.field, &self.path)?)
    }

    /// Returns the path and the innermost field of a leaf that lies in no list and no map.
    pub(super) fn unrepeated_field(&self) -> Option<(ColumnPath, &Field)> {
        let mut field = &self.field;
        let mut names = vec![field.name().clone()];
        while let DataType::Struct(only) = field.data_type() {
            field = only.first()?;
            names.push(field.name().clone());
        }
        (!field.data_type().is_nested()).then(|| (names.into(), &**field))
    }

    /// Hands the leaf's values after the first `skipped` rows to `write` in the groups that `cut` makes, each as slices of
    /// the source's pieces. Returns the last group instead, which further rows might extend.
    pub(super) fn in_parts(
        &self,
        source: &mut dyn LeafSource,
        mut skipped: usize,
        mut cut: RowGroupCut,
        mut write: impl FnMut(Vec<ArrayRef>) -> Result<(), EncodeError>,
    ) -> Result<Vec<ArrayRef>, EncodeError> {
        let mut parts = Vec::new();
        for number in 0.. {
            let Some(piece) = source.piece(number, self)? else {
                break;
            };
            let first = skipped.min(piece.len());
            skipped -= first;
            for part in cut.split_by(first..piece.len(), |start, end| {
                column_bytes(&piece, start, end)
            }) {
                if part.starts_group {
                    write(std::mem::take(&mut parts))?;
                }
                parts.push(piece.slice(part.rows.start, part.rows.len()));
            }
        }
        Ok(parts)
    }
}

fn leaves_among(fields: &Fields) -> Vec<Leaf> {
    let mut leaves = Vec::new();
    for (position, field) in fields.iter().enumerate() {
        for mut leaf in leaves_of(field) {
            leaf.path.insert(0, position);
            leaves.push(leaf);
        }
    }
    leaves
}

fn leaves_of(field: &FieldRef) -> Vec<Leaf> {
    let mut leaves = match (field.data_type(), map_value(field)) {
        (DataType::List(element), _) => leaves_of(element),
        (DataType::Struct(children), _) => leaves_among(children),
        (_, Some(value)) => {
            let mut leaves = leaves_of(value);
            for later in leaves.iter_mut().skip(1) {
                later.repeated_keys += 1;
            }
            leaves
        }
        _ => {
            return vec![Leaf {
                number: 0,
                field: Arc::clone(field),
                path: Vec::new(),
                repeated_keys: 0,
            }];
        }
    };
    for leaf in &mut leaves {
        let around = with_only_child(field.data_type(), Arc::clone(&leaf.field));
        leaf.field = Arc::new(Field::clone(field).with_data_type(around));
    }
    leaves
}

/// Returns a nested type with `child` as its only field, its element, or the value beside its keys.
fn with_only_child(nested: &DataType, child: FieldRef) -> DataType {
    match nested {
        DataType::List(_) => DataType::List(child),
        DataType::Map(entries, is_sorted) if let DataType::Struct(pair) = entries.data_type() => {
            let pair = pair.first().cloned().into_iter().chain([child]).collect();
            DataType::Map(
                Field::clone(entries)
                    .with_data_type(DataType::Struct(pair))
                    .into(),
                *is_sorted,
            )
        }
        _ => DataType::Struct([child].into()),
    }
}

/// Returns the field of a map's values.
pub(super) fn map_value(field: &Field) -> Option<&FieldRef> {
    let DataType::Map(entries, _) = field.data_type() else {
        return None;
    };
    match entries.data_type() {
        DataType::Struct(key_and_value) => key_and_value.last(),
        _ => None,
    }
}

/// Reduces the column at the head of `path` to `field`.
fn pick(columns: &[ArrayRef], field: &Field, path: &[usize]) -> Result<ArrayRef, ArrowError> {
    let (position, path) = path.split_first().ok_or_else(|| misfit(field))?;
    reduce(
        columns.get(*position).ok_or_else(|| misfit(field))?,
        field,
        path,
    )
}

fn reduce(array: &ArrayRef, field: &Field, path: &[usize]) -> Result<ArrayRef, ArrowError> {
    if path.is_empty() {
        return Ok(Arc::clone(array));
    }
    let nulls = array.nulls().cloned();
    if let (Some(value), Some(map)) = (map_value(field), array.as_map_opt())
        && let DataType::Map(entries, is_sorted) = field.data_type()
        && let DataType::Struct(pair) = entries.data_type()
    {
        let columns = vec![Arc::clone(map.keys()), reduce(map.values(), value, path)?];
        let (pairs, offsets) = (
            StructArray::try_new(pair.clone(), columns, None)?,
            map.offsets().clone(),
        );
        return Ok(Arc::new(MapArray::try_new(
            Arc::clone(entries),
            offsets,
            pairs,
            nulls,
            *is_sorted,
        )?));
    }
    match (
        field.data_type(),
        array.as_list_opt::<i32>(),
        array.as_struct_opt(),
    ) {
        (DataType::List(element), Some(list), _) => {
            let values = reduce(list.values(), element, path)?;
            Ok(Arc::new(ListArray::try_new(
                Arc::clone(element),
                list.offsets().clone(),
                values,
                nulls,
            )?))
        }
        (DataType::Struct(only), _, Some(all)) => {
            let child = only.iter().map(|child| pick(all.columns(), child, path));
            Ok(Arc::new(StructArray::try_new(
                only.clone(),
                child.collect::<Result<_, _>>()?,
                nulls,
            )?))
        }
        _ => Err(misfit(field)),
    }
}

pub(super) fn misfit(field: &Field) -> ArrowError {
    ArrowError::SchemaError(format!(
        "the rows do not match the field `{}`",
        field.name()
    ))
}
