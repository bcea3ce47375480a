use arrow_array::builder::{ListBuilder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use arrow_array::{
    ArrayRef, Decimal128Array, Float64Array, Int64Array, ListArray, RecordBatch, StringArray,
    StructArray,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{DataType, Field, Schema};
use bytes::Bytes;
use bytesize::ByteSize;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::Type as PhysicalType;
use parquet::basic::{Compression as Codec, LogicalType, TimeUnit};
use parquet::file::metadata::ParquetMetaData;
use proptest::prelude::*;

use super::*;
use crate::columns::{Column, TableSchema};

/// Rows with a repeating, a distinct, a nullable and a nested column; `wide` bytes per value.
fn rows(count: usize, wide: usize) -> RecordBatch {
    let numbers = Int64Array::from_iter_values((0..i64::try_from(count).unwrap()).map(|n| n * 977));
    let repeating: StringArray = (0..count).map(|n| Some(["view", "click"][n % 2])).collect();
    let distinct: StringArray = (0..count)
        .map(|n| (n % 7 != 0).then(|| format!("{n}-{}", "x".repeat(wide * (n % 3)))))
        .collect();
    let field = Arc::new(Field::new("element", DataType::Utf8, true));
    let mut lists = ListBuilder::new(StringBuilder::new()).with_field(field);
    for n in 0..count {
        for element in 0..n % 4 {
            lists
                .values()
                .append_option((element != 1).then(|| format!("t{}", n % 5)));
        }
        lists.append(n % 11 != 0);
    }
    let columns: Vec<(&str, ArrayRef)> = vec![
        ("number", Arc::new(numbers)),
        ("repeating", Arc::new(repeating)),
        ("distinct", Arc::new(distinct)),
        ("tags", Arc::new(lists.finish())),
    ];
    RecordBatch::try_from_iter(columns).unwrap()
}

fn options() -> ParquetSettings {
    ParquetSettings {
        row_group_rows: 1_024,
        ..ParquetSettings::default()
    }
}

/// Encodes `batch`, submitted in pieces of the given sizes (repeated).
fn file(batch: &RecordBatch, options: &ParquetSettings, sizes: &[usize]) -> Vec<u8> {
    let mut encoder = ParquetEncoder::in_memory(batch.schema(), options).unwrap();
    let mut cut = options.row_group_cut();
    let mut waiting = Vec::new();
    let mut bytes = Vec::new();
    let mut start = 0;
    for size in sizes.iter().cycle() {
        if start == batch.num_rows() {
            break;
        }
        let size = (*size).min(batch.num_rows() - start);
        let handed = batch.slice(start, size);
        start += size;
        for piece in cut.split(&handed, 0..size) {
            if piece.starts_group {
                bytes.extend_from_slice(&encoder.write_batches(&waiting).unwrap());
                waiting.clear();
            }
            waiting.push(handed.slice(piece.rows.start, piece.rows.len()));
        }
    }
    if !waiting.is_empty() {
        bytes.extend_from_slice(&encoder.write_batches(&waiting).unwrap());
    }
    let tail = encoder.finish().unwrap();
    assert_eq!(tail.1, u64::try_from(batch.num_rows()).unwrap());
    bytes.extend_from_slice(&tail.0);
    bytes
}

fn read(bytes: Vec<u8>) -> (Vec<RecordBatch>, ParquetMetaData) {
    let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
    let metadata = reader.metadata().as_ref().clone();
    let batches = reader
        .with_batch_size(1 << 20)
        .build()
        .unwrap()
        .map(Result::unwrap)
        .collect();
    (batches, metadata)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(24) })]

    /// I5: the bytes depend only on the rows, not on their batching.
    #[test]
    fn same_rows_give_the_same_bytes_whatever_the_batches(
        count in 0_usize..6_000,
        wide in prop_oneof![Just(1_usize), Just(700)],
        sizes in prop::collection::vec(1_usize..5_000, 1..6),
    ) {
        let batch = rows(count, wide);
        let options = ParquetSettings { row_group_bytes: ByteSize::kib(64), ..options() };
        let whole = file(&batch, &options, &[usize::MAX]);
        prop_assert_eq!(&file(&batch, &options, &sizes), &whole);
        let (batches, _) = read(whole);
        let found = arrow_select::concat::concat_batches(&batch.schema(), &batches).unwrap();
        prop_assert_eq!(found, batch);
    }
}

#[test]
fn one_row_at_a_time_gives_the_same_bytes() {
    let batch = rows(2_500, 3);
    assert_eq!(
        file(&batch, &options(), &[1]),
        file(&batch, &options(), &[2_500])
    );
}

/// Nulls are so rare that most steps have none, although the arrays that they are cut from do.
#[test]
fn nested_rows_of_many_steps_give_the_same_bytes_whatever_surrounds_them() {
    let count = 70_000;
    let rare = |at: usize| Some((0..count).map(|n| n != at).collect());
    let numbers: ArrayRef = Arc::new(Int64Array::new((0..).take(count).collect(), rare(3)));
    let texts: StringArray = (0..count)
        .map(|n| (n != 69_000).then(|| format!("{n:030}")))
        .collect();
    let inner =
        RecordBatch::try_from_iter([("n", Arc::clone(&numbers)), ("t", Arc::new(texts))]).unwrap();
    let structs: ArrayRef = Arc::new(StructArray::new(
        inner.schema().fields().clone(),
        inner.columns().to_vec(),
        rare(9),
    ));
    let element = Arc::new(Field::new("element", structs.data_type().clone(), true));
    let offsets = OffsetBuffer::from_lengths((0..count).map(|n| n % 2 * 2));
    let lists = Arc::new(ListArray::new(
        element,
        offsets,
        Arc::clone(&structs),
        rare(20),
    ));
    let batch =
        RecordBatch::try_from_iter([("plain", numbers), ("structs", structs), ("lists", lists)])
            .unwrap();
    let options = ParquetSettings {
        data_page_bytes: ByteSize::kib(20),
        ..ParquetSettings::default()
    };
    let whole = file(&batch, &options, &[count]);
    for sizes in [&[777][..], &[20_000], &[1, 45_000]] {
        assert!(file(&batch, &options, sizes) == whole, "{sizes:?}");
    }
    assert!(read(whole).0 == [batch]);
}

#[test]
fn wide_rows_are_cut_by_bytes() {
    let values: StringArray = (0..40)
        .map(|n| Some(format!("{n}{}", "v".repeat(1 << 20))))
        .collect();
    let batch = RecordBatch::try_from_iter([("v", Arc::new(values) as ArrayRef)]).unwrap();
    let options = ParquetSettings {
        row_group_bytes: ByteSize::mib(4),
        ..options()
    };
    let whole = file(&batch, &options, &[40]);
    assert_eq!(file(&batch, &options, &[1]), whole);
    assert_eq!(file(&batch, &options, &[3, 7]), whole);
    // Three values and their offsets fit into 4 MiB, four do not.
    let (_, metadata) = read(whole);
    assert_eq!(metadata.num_row_groups(), 14);
}

#[test]
fn row_groups_end_by_bytes_and_by_rows() {
    let batch = rows(8_000, 100);
    let by_rows = ParquetSettings {
        row_group_rows: 3_000,
        ..options()
    };
    let (_, metadata) = read(file(&batch, &by_rows, &[500]));
    let counts: Vec<_> = metadata
        .row_groups()
        .iter()
        .map(|group| group.num_rows())
        .collect();
    assert_eq!(counts, [3_000, 3_000, 2_000]);
    let by_bytes = ParquetSettings {
        row_group_bytes: ByteSize::kib(8),
        ..options()
    };
    let (_, metadata) = read(file(&batch, &by_bytes, &[500]));
    assert!(
        metadata.num_row_groups() > 2,
        "{}",
        metadata.num_row_groups()
    );
}

#[test]
fn an_empty_file_is_a_file() {
    let batch = rows(0, 1);
    let (batches, metadata) = read(file(&batch, &options(), &[1]));
    assert_eq!((batches.len(), metadata.file_metadata().num_rows()), (0, 0));
    assert_eq!(metadata.file_metadata().schema_descr().num_columns(), 4);
}

#[test]
fn dictionaries_follow_the_first_rows() {
    let batch = rows(4_000, 1);
    let dictionaries = |rule: DictionaryRule| {
        let (_, metadata) = read(file(
            &batch,
            &ParquetSettings {
                dictionary: rule,
                ..options()
            },
            &[900],
        ));
        let columns = metadata.row_group(0).columns().iter();
        columns
            .map(|column| column.dictionary_page_offset().is_some())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        dictionaries(DictionaryRule::Auto),
        [false, true, false, true]
    );
    assert_eq!(dictionaries(DictionaryRule::Always), [true; 4]);
    assert_eq!(dictionaries(DictionaryRule::Never), [false; 4]);
}

#[test]
fn the_footer_names_no_build_and_types_are_parquets_own() {
    let types = [
        "timestamp_ms",
        "timestamp_us",
        "date",
        "decimal(9,2)",
        "decimal(38,10)",
        "string",
    ];
    let columns = types
        .iter()
        .map(|text| Column::new(*text, text.parse().unwrap()))
        .collect();
    let schema = TableSchema {
        columns,
        ..TableSchema::default()
    }
    .to_arrow();
    let batch = RecordBatch::new_empty(Arc::clone(&schema));
    let (_, metadata) = read(file(&batch, &options(), &[1]));
    let footer = metadata.file_metadata();
    assert_eq!(footer.created_by(), Some("logferry version 9"));
    let calendar = KeyValue::new("writer.date.proleptic".to_owned(), "true".to_owned());
    let spark = KeyValue::new("org.apache.spark.version".to_owned(), "3.1.0".to_owned());
    assert_eq!(footer.key_value_metadata(), Some(&vec![calendar, spark]));
    let (_, without_times) = read(file(&batch.project(&[3, 5]).unwrap(), &options(), &[1]));
    let plain = without_times.file_metadata();
    assert!(plain.key_value_metadata().is_none());
    let logical: Vec<_> = footer
        .schema_descr()
        .columns()
        .iter()
        .map(|c| c.logical_type_ref().cloned())
        .collect();
    let timestamp = |unit| Some(LogicalType::timestamp(true, unit));
    assert_eq!(logical[0], timestamp(TimeUnit::MILLIS));
    assert_eq!(logical[1], timestamp(TimeUnit::MICROS));
    assert_eq!(logical[2], Some(LogicalType::Date));
    assert_eq!(logical[3], Some(LogicalType::decimal(2, 9)));
    assert_eq!(logical[4], Some(LogicalType::decimal(10, 38)));
    assert_eq!(logical[5], Some(LogicalType::String));
    // The types round-trip without an Arrow schema in the footer.
    let reader =
        ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file(&batch, &options(), &[1])));
    assert_eq!(reader.unwrap().schema().fields(), schema.fields());
}

#[test]
fn every_compression_reads_back() {
    let batch = rows(3_000, 10);
    for text in ["none", "snappy", "lz4", "gzip", "gzip:9", "zstd", "zstd:1"] {
        let compression: Compression = text.parse().unwrap();
        let bytes = file(
            &batch,
            &ParquetSettings {
                compression,
                ..options()
            },
            &[700],
        );
        let (batches, _) = read(bytes);
        let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
        assert_eq!(rows, 3_000, "{text}");
        let numbers = batches[0]
            .column(0)
            .as_primitive::<arrow_array::types::Int64Type>();
        assert_eq!(numbers.value(2), 1_954);
    }
}

#[test]
fn options_are_read_and_refused_by_name() {
    let options: ParquetSettings = serde_json::from_str(
        r#"{"compression":"zstd:1","row_group_bytes":"64MiB","dictionary":"never"}"#,
    )
    .unwrap();
    assert_eq!(options.compression, Compression::Zstd(1));
    assert_eq!(options.row_group_bytes, ByteSize::mib(64));
    assert_eq!(options.row_group_rows, 1 << 20);
    let again = serde_json::to_string(&options).unwrap();
    assert_eq!(
        serde_json::from_str::<ParquetSettings>(&again).unwrap(),
        options
    );
    for text in [
        "zstd:23", "zstd:0", "gzip:10", "snappy:1", "brotli", "zstd:x", "",
    ] {
        assert!(text.parse::<Compression>().is_err(), "{text}");
    }
    let wrong = ParquetSettings {
        row_group_rows: 0,
        data_page_bytes: ByteSize::b(1),
        compression: Compression::Zstd(99),
        ..ParquetSettings::default()
    };
    let text = wrong.validate().unwrap_err().to_string();
    for expected in [
        "row_group_rows is 0",
        "data_page_bytes",
        "zstd has no level 99",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    let schema = Arc::new(Schema::empty());
    assert!(ParquetEncoder::in_memory(schema, &wrong).is_err());
}

#[test]
fn files_for_hive_3_have_its_types_and_the_same_values() {
    use arrow_array::{Decimal128Array, TimestampNanosecondArray};

    let settings: ParquetSettings =
        serde_json::from_str(r#"{"compatibility":"hive3","delta":true}"#).unwrap();
    let times = TimestampNanosecondArray::from(vec![Some(-1), None, Some(i64::MAX)]);
    let mut columns = vec![("at".to_owned(), Arc::new(times) as ArrayRef)];
    for precision in 1..=38 {
        let most = 10_i128.pow(u32::from(precision)) - 1;
        let values =
            Decimal128Array::from(vec![most, -most, 0]).with_precision_and_scale(precision, 1);
        columns.push((format!("d{precision}"), Arc::new(values.unwrap())));
    }
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let bytes = file(&batch, &settings, &[3]);
    assert_eq!(bytes, file(&batch, &settings, &[1]));

    let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
    let (at, decimals) = reader
        .metadata()
        .row_group(0)
        .columns()
        .split_first()
        .unwrap();
    assert_eq!(
        (at.column_type(), at.compression()),
        (PhysicalType::INT96, Codec::SNAPPY)
    );
    assert!(at.statistics().is_none());
    assert!(
        decimals
            .iter()
            .all(|chunk| chunk.column_type() == PhysicalType::FIXED_LEN_BYTE_ARRAY)
    );
    let read = reader.build().unwrap().next().unwrap().unwrap();
    assert_eq!(read.columns(), batch.columns());
    assert!(
        !serde_json::to_string(&options())
            .unwrap()
            .contains("compatibility")
    );
}

/// I5: the bytes do not depend on the memory that is left for pages.
#[test]
fn pages_that_are_encoded_while_rows_arrive_give_the_same_bytes() {
    let (all, options) = (rows(70_000, 100), ParquetSettings::default());
    // The library's writer takes decimals.
    let prices: ArrayRef = Arc::new(Decimal128Array::from_iter_values(0..70_000));
    let names = all
        .schema_ref()
        .fields()
        .iter()
        .map(|field| &**field.name());
    let all = RecordBatch::try_from_iter(
        names
            .zip(all.columns().iter().cloned())
            .chain([("price", prices)]),
    )
    .unwrap();
    let pages: Arc<dyn PageStoreFactory> = Arc::new(InMemoryPageStoreFactory);
    for (columns, max_bytes, frees_rows) in [
        (&[0, 1, 2][..], usize::MAX, true),
        (&[0, 1, 2], 1, false),
        (&[0, 1, 2, 3], usize::MAX, true),
        (&[4, 3, 4], usize::MAX, true),
        (&[4, 3, 4], 1, false),
    ] {
        let batch = all.project(columns).unwrap();
        let mut encoder = ParquetEncoder::in_memory(batch.schema(), &options).unwrap();
        let mut start = 0;
        for end in (7_000..=70_000).step_by(7_000) {
            let waiting = [batch.slice(start, end - start)];
            start += encoder
                .write_full_pages(&mut &waiting[..], &pages, max_bytes)
                .unwrap();
        }
        assert!(
            if frees_rows {
                start >= 50_000
            } else {
                start == 0
            },
            "{start}"
        );
        let mut bytes = encoder
            .write_batches(&[batch.slice(start, 70_000 - start)])
            .unwrap();
        assert_eq!(encoder.pending_bytes(), 0);
        bytes.extend(encoder.finish().unwrap().0);
        assert!(
            bytes == file(&batch, &options, &[usize::MAX]),
            "{columns:?} in {max_bytes} bytes"
        );
    }
}

#[test]
fn only_the_chunks_with_nan_lack_bounds_whatever_the_batches() {
    let value = |n: u32| Some(if n == 1_024 { f64::NAN } else { f64::from(n) });
    let flat: ArrayRef = Arc::new((0..3_000).map(value).collect::<Float64Array>());
    let lists =
        ListArray::from_iter_primitive::<Float64Type, _, _>((0..3_000).map(|n| Some([value(n)])));
    let batch = RecordBatch::try_from_iter([("flat", flat), ("lists", Arc::new(lists))]).unwrap();
    let whole = file(&batch, &options(), &[usize::MAX]);
    assert!(whole == file(&batch, &options(), &[100, 7]));
    let (_, metadata) = read(whole);
    let chunks = metadata
        .row_groups()
        .iter()
        .flat_map(|group| group.columns());
    let has_bounds: Vec<_> = chunks
        .map(|chunk| {
            chunk.statistics().unwrap().max_bytes_opt().is_some()
                || chunk.column_index_offset().is_some()
        })
        .collect();
    assert_eq!(has_bounds, [true, true, false, false, true, true]);
}

#[test]
fn text_that_repeats_only_after_the_first_sample_gets_a_dictionary() {
    for (distinct, has_dictionary) in [(10_000, true), (30_000, false)] {
        let urls =
            StringArray::from_iter_values((0..30_000).map(|n| format!("/page/{}", n % distinct)));
        let batch = RecordBatch::try_from_iter([("url", Arc::new(urls) as ArrayRef)]).unwrap();
        let bytes = Bytes::from(file(&batch, &ParquetSettings::default(), &[7_000]));
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap();
        let chunk = reader.metadata().row_group(0).column(0);
        assert_eq!(chunk.dictionary_page_offset().is_some(), has_dictionary);
    }
}
