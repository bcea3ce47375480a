//! The files that Hive 3 cannot read, and the settings that it needs instead.

use arrow_schema::{DataType, Field, Schema, TimeUnit};

use super::columns::map_leaves;
use crate::encode::avro::Codec;
use crate::encode::contains_type;
use crate::encode::parquet::{Compatibility, Compression};
use crate::job::OutputConfig;

/// The most digits of a decimal that Parquet stores as an integer.
const INTEGER_DIGITS: u8 = 18;

const SHIFTED_BY_HIVE_4: &str = "the Metastore belongs to Hive 4 or newer, which shifts timestamps before 1582 in files for \
                                 Hive 3; unless Hive 3 queries the table, remove `output.parquet.compatibility`";

/// Returns the reasons why the Hive of a Metastore with this version cannot read these columns, each with its remedy.
pub(super) fn warnings(version: &str, output: &OutputConfig, schema: &Schema) -> Vec<String> {
    let major = version
        .split('.')
        .next()
        .and_then(|major| major.parse::<u32>().ok());
    let parquet = &output.parquet;
    match major {
        Some(..=3) => {}
        Some(_) if !parquet.compatibility.is_standard() => {
            return vec![SHIFTED_BY_HIVE_4.to_owned()];
        }
        _ => return Vec::new(),
    }
    let is_standard = output.format.is_parquet() && parquet.compatibility.is_standard();
    let needs_legacy_type = |leaf: &DataType| {
        matches!(
            leaf,
            DataType::Timestamp(..) | DataType::Decimal128(..=INTEGER_DIGITS, _)
        )
    };
    let needs_types = is_standard
        && contains_type(
            &DataType::Struct(schema.fields().clone()),
            &needs_legacy_type,
        );
    let codec = match parquet.compression {
        _ if !output.format.is_parquet() => (output.avro.compression == Codec::Zstandard).then_some(
            "cannot read Avro files with zstandard; set `output.avro.compression = \"deflate\"`",
        ),
        // The setting for the types also changes the default codec.
        Compression::Zstd(1) if needs_types => None,
        Compression::Zstd(_) => Some(
            "reads zstd only with Hadoop's native library; set `output.parquet.compression = \"snappy\"`",
        ),
        Compression::Lz4 => Some("cannot read lz4; set `output.parquet.compression = \"snappy\"`"),
        Compression::None | Compression::Snappy | Compression::Gzip(_) => None,
    };
    let types = needs_types.then_some(
        "cannot read standard Parquet timestamps and short decimals; unless only Spark or Trino query the table, \
         set `output.parquet.compatibility = \"hive3\"`",
    );
    let describe = |obstacle| format!("the Metastore belongs to Hive 3 or older, which {obstacle}");
    [types, codec].into_iter().flatten().map(describe).collect()
}

/// Returns a column as engines see it in the files. `INT96` has no unit, so nanoseconds need no type of their own.
pub(super) fn as_stored(field: &Field, compatibility: Compatibility) -> Field {
    map_leaves(field, &|leaf| match leaf {
        DataType::Timestamp(_, zone) if compatibility == Compatibility::Hive3 => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
        }
        _ => leaf.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::TableSchema;

    /// Returns the settings that are proposed for the coordinate columns.
    fn proposed(version: &str, settings: &str) -> Vec<String> {
        let output = toml::from_str(&format!("dataset = 'd'\n{settings}")).unwrap();
        let found = warnings(version, &output, &TableSchema::default().to_arrow());
        let setting = |text: &String| text.rsplit('`').nth(1).unwrap().replace("output.", "");
        found.iter().map(setting).collect()
    }

    #[test]
    fn the_proposed_settings_remove_every_obstacle() {
        let (types, snappy) = (
            "parquet.compatibility = \"hive3\"",
            "parquet.compression = \"snappy\"",
        );
        assert_eq!(proposed("3.0", ""), [types]);
        assert_eq!(
            proposed("3.0", "parquet.compression = 'lz4'"),
            [types, snappy]
        );
        assert_eq!(
            proposed("3.0", &format!("{types}\nparquet.compression = 'zstd:1'")),
            [snappy]
        );
        assert_eq!(
            proposed("3.0", "format = 'avro'\navro.compression = 'zstandard'"),
            ["avro.compression = \"deflate\""]
        );
        assert_eq!(proposed("4.0.1", types), ["parquet.compatibility"]);
        for (version, settings) in [
            ("3.0", types),
            ("3.0", "format = 'avro'"),
            ("4.0.1", ""),
            ("", ""),
        ] {
            assert_eq!(proposed(version, settings), [""; 0], "{version} {settings}");
        }
    }
}
