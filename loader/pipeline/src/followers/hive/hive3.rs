//! The files that Hive 3 cannot read, and the settings that it needs instead.

use arrow_schema::{DataType, Field, Schema, TimeUnit};

use super::HiveContext;
use super::columns::map_leaves;
use crate::columns::TableSchema;
use crate::encode::avro::Codec;
use crate::encode::contains_type;
use crate::encode::parquet::{Compatibility, Compression};
use crate::error::{Error, refused};
use crate::job::OutputConfig;

/// The most digits of a decimal that Parquet stores as an integer.
const INTEGER_DIGITS: u8 = 18;

fn major(version: &str) -> Option<u32> {
    version.split('.').next()?.parse().ok()
}

/// Refuses files for Hive 3 in a table of Hive 4, which reads `INT96` in the Julian calendar. The record timestamp is
/// never that old. A Metastore that does not answer does not stop the load.
pub(crate) async fn refuse_for_hive_4(
    context: HiveContext<'_>,
    schema: &TableSchema,
) -> Result<(), Error> {
    if context.job.output.parquet.compatibility.is_standard() {
        return Ok(());
    }
    let fields = schema.to_arrow();
    let is_timestamp = |leaf: &DataType| matches!(leaf, DataType::Timestamp(..));
    let has_timestamps = |name: &&String| {
        fields
            .field_with_name(name)
            .is_ok_and(|field| contains_type(field.data_type(), &is_timestamp))
    };
    let shifted = schema
        .columns
        .iter()
        .map(|column| &column.name)
        .find(has_timestamps);
    if let Some((column, metastore)) = shifted.zip(context.metastore)
        && let Ok(Some(version)) = metastore.version().await
        && major(&version) > Some(3)
    {
        return Err(refused(
            format!(
                "the Metastore belongs to Hive {version}, which would shift the times before 1582 in column `{column}` \
                 of files for Hive 3"
            ),
            "remove `output.parquet.compatibility`; this Hive reads standard files",
        ));
    }
    Ok(())
}

/// Returns the reasons why the Hive of a Metastore with this version cannot read these columns, each with its remedy.
pub(super) fn warnings(version: &str, output: &OutputConfig, schema: &Schema) -> Vec<String> {
    if major(version).is_none_or(|major| major > 3) {
        return Vec::new();
    }
    let parquet = &output.parquet;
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
