use std::sync::Arc;

use arrow_array::{
    BinaryArray, BooleanArray, Date32Array, Float32Array, Float64Array, Int32Array, Int64Array,
    ListArray, RecordBatch, StringArray, StructArray, Time32MillisecondArray,
    Time64MicrosecondArray, TimestampMicrosecondArray, TimestampMillisecondArray,
    TimestampNanosecondArray,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::Field;
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::arrow::arrow_writer::{ArrowWriterOptions, InMemoryPageStore, compute_leaves};
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::Compression;
use parquet::file::metadata::PageIndexPolicy;
use parquet::file::writer::SerializedFileWriter;
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::encode::nan;

/// Runs of equal values, with no nulls, some, or nearly only nulls.
fn column<V: Clone + std::fmt::Debug>(
    value: impl Strategy<Value = V> + Clone,
) -> impl Strategy<Value = Vec<Option<V>>> {
    let run = || prop_oneof![4 => Just(1_usize), 1 => 1_usize..80];
    prop_oneof![
        vec((value.clone().prop_map(Some), run()), 1..120),
        vec((weighted(0.7, value.clone()), run()), 1..120),
        vec((weighted(0.02, value), run()), 1..120),
    ]
    .prop_map(|runs| {
        let repeated = |(value, count)| std::iter::repeat_n(value, count);
        runs.into_iter().flat_map(repeated).collect()
    })
}

fn any_array() -> impl Strategy<Value = ArrayRef> {
    macro_rules! of {
        ($array:ty, $value:expr) => {
            column($value).prop_map(|values| Arc::new(<$array>::from_iter(values)) as ArrayRef)
        };
    }
    let int = || prop_oneof![any::<i32>(), -3..3];
    let long = || prop_oneof![any::<i64>(), -3_i64..3];
    let texts = "[ab]{0,3}|a{60}[a€😀\u{7f}\u{7ff}]{0,6}|\u{7f}{62,66}|\u{10ffff}{15,18}";
    let bytes = prop_oneof![
        vec(any::<u8>(), 0..4),
        vec(254_u8.., 62..67),
        vec(255_u8.., 62..67)
    ];
    prop_oneof![
        of!(StringArray, texts),
        of!(StringArray, "a{0,2}"),
        of!(BinaryArray, bytes),
        of!(BooleanArray, any::<bool>()),
        of!(Int32Array, int()),
        of!(Date32Array, int()),
        of!(Time32MillisecondArray, int()),
        of!(Int64Array, long()),
        of!(Time64MicrosecondArray, long()),
        of!(TimestampMillisecondArray, long()),
        of!(TimestampMicrosecondArray, long()),
        of!(TimestampNanosecondArray, long()),
        of!(Float32Array, select(&[0.0, -0.0, 1.5, f32::INFINITY])),
        of!(Float64Array, select(&[0.0, -0.0, -1.5, f64::NEG_INFINITY])),
        of!(
            Float32Array,
            select(&[f32::NAN, 0.0, -0.0, 1.5, f32::NEG_INFINITY])
        ),
        of!(
            Float64Array,
            select(&[f64::NAN, 0.0, -0.0, -1.5, f64::INFINITY])
        ),
    ]
}

/// Puts up to three structs and lists around an array. Null ones may cover values.
fn nested_array() -> impl Strategy<Value = ArrayRef> {
    let layer = (any::<(bool, bool)>(), column(0_usize..4));
    (any_array(), vec(layer, 0..4)).prop_map(|(mut array, layers)| {
        for ((is_list, is_optional), lengths) in layers {
            let field = Arc::new(Field::new(
                "element",
                array.data_type().clone(),
                is_optional || array.null_count() > 0,
            ));
            let nulls = |rows| {
                Some(
                    lengths
                        .iter()
                        .cycle()
                        .take(rows)
                        .map(Option::is_some)
                        .collect(),
                )
            };
            let (rows, mut left) = (array.len(), array.len());
            array = if is_list {
                let offsets =
                    OffsetBuffer::from_lengths(lengths.iter().enumerate().map(|(row, length)| {
                        let length = length.unwrap_or(row % 2).min(left);
                        left -= length;
                        length
                    }));
                Arc::new(ListArray::new(field, offsets, array, nulls(lengths.len())))
            } else {
                Arc::new(StructArray::new([field].into(), vec![array], nulls(rows)))
            };
        }
        array
    })
}

/// Writes a column with the library's writer, and applies our rule for NaN.
fn by_library(batch: &RecordBatch, properties: &WriterProperties, has_nan: bool) -> Vec<u8> {
    let options = ArrowWriterOptions::new()
        .with_properties(properties.clone())
        .with_skip_arrow_metadata(true);
    let writer = ArrowWriter::try_new_with_options(Vec::new(), batch.schema(), options).unwrap();
    let (mut file, factory) = writer.into_serialized_writer().unwrap();
    let mut writer = factory.create_column_writers(0).unwrap().remove(0);
    // The library looks at its limit of rows only between two writes.
    for row in 0..batch.num_rows() {
        let leaves = compute_leaves(batch.schema().field(0), &batch.column(0).slice(row, 1));
        writer.write(&leaves.unwrap()[0]).unwrap();
    }
    let (mut chunk, mut group) = (writer.close().unwrap(), file.next_row_group().unwrap());
    if has_nan {
        nan::remove_bounds(chunk.close_mut()).unwrap();
    }
    chunk.append_to_row_group(&mut group).unwrap();
    group.close().unwrap();
    file.into_inner().unwrap()
}

fn by_us(batch: &RecordBatch, properties: &WriterProperties, piece_rows: usize) -> Vec<u8> {
    let schema = ArrowSchemaConverter::new()
        .convert(&batch.schema())
        .unwrap();
    let shared = Arc::new(properties.clone());
    let mut file = SerializedFileWriter::new(Vec::new(), schema.root_schema_ptr(), shared).unwrap();
    let pieces: Vec<_> = (0..batch.num_rows())
        .step_by(piece_rows)
        .map(|start| batch.slice(start, piece_rows.min(batch.num_rows() - start)))
        .collect();
    let mut group = file.next_row_group().unwrap();
    let (leaf, mut buffers) = (Leaf::all(&batch.schema()).remove(0), PageBuffers::default());
    assert!(is_direct(&leaf, &schema.column(0), properties));
    let mut column = DirectColumn::new(
        &leaf,
        &schema.column(0),
        properties,
        Box::new(InMemoryPageStore::default()),
    );
    column
        .write_full_pages(&leaf, &mut &pieces[..pieces.len() / 2], &mut buffers)
        .unwrap();
    let (bytes, chunk) = column
        .finish(&leaf, &mut &pieces[..], &mut buffers)
        .unwrap();
    group.append_column(&bytes, chunk).unwrap();
    group.close().unwrap();
    file.into_inner().unwrap()
}

/// Returns the values, and all that the file says about them except their place and their encoding.
fn contents(file: Vec<u8>) -> (ArrayRef, String) {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Optional);
    let reader =
        ParquetRecordBatchReaderBuilder::try_new_with_options(Bytes::from(file), options).unwrap();
    let metadata = Arc::clone(reader.metadata());
    let (chunk, pages) = (
        metadata.row_group(0).column(0),
        &metadata.offset_index().unwrap()[0][0],
    );
    let first_rows: Vec<_> = pages
        .page_locations
        .iter()
        .map(|page| page.first_row_index)
        .collect();
    let description = format!(
        "{:?}",
        (
            (
                chunk.num_values(),
                chunk.statistics(),
                chunk.definition_level_histogram(),
                chunk.repetition_level_histogram()
            ),
            (
                chunk.unencoded_byte_array_data_bytes(),
                pages.unencoded_byte_array_data_bytes()
            ),
            // The library takes a page of lists for empty if it has as many nulls as rows.
            (
                metadata
                    .column_index()
                    .filter(|_| chunk.column_descr().max_rep_level() == 0),
                first_rows
            ),
        )
    );
    let batch = reader.with_batch_size(1 << 20).build().unwrap().next();
    (Arc::clone(batch.unwrap().unwrap().column(0)), description)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(150) })]

    #[test]
    fn values_statistics_and_page_indexes_equal_those_of_the_library(
        array in nested_array(),
        (is_optional, has_dictionary) in any::<(bool, bool)>(),
        page_rows in select(&[1_usize, 7, 64, 20_000]),
        piece_rows in 1_usize..300,
        dictionary_bytes in select(&[100_usize, 1 << 20]),
        compression in select(vec![Compression::UNCOMPRESSED, Compression::SNAPPY]),
    ) {
        let is_optional = is_optional || array.null_count() > 0;
        let batch = RecordBatch::try_from_iter_with_nullable([("value", array, is_optional)]).unwrap();
        let properties = WriterProperties::builder()
            .set_data_page_row_count_limit(page_rows)
            .set_dictionary_enabled(has_dictionary)
            .set_compression(compression);
        let by_library = |has_nan| contents(by_library(&batch, &properties.clone().build(), has_nan));
        let expected = by_library(nan::has_nan(&by_library(false).0));
        let properties = properties.set_dictionary_page_size_limit(dictionary_bytes).build();
        let file = by_us(&batch, &properties, piece_rows);
        prop_assert_eq!(&file, &by_us(&batch, &properties, usize::MAX));
        let found = contents(file);
        prop_assert_eq!(&found.0, &expected.0);
        prop_assert_eq!(found.1, expected.1);
    }
}

#[test]
fn indices_of_every_width_read_back() {
    for bits in 0..=17 {
        let values = (0..3_i32 << bits).map(|row| (row * 7) % (1 << bits));
        let array: ArrayRef = Arc::new(Int32Array::from_iter_values(values));
        let batch = RecordBatch::try_from_iter([("value", array)]).unwrap();
        let file = by_us(&batch, &WriterProperties::default(), 5_000);
        assert_eq!(&contents(file).0, batch.column(0), "{bits} bits");
    }
}
