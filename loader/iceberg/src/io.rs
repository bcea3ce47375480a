//! The files of a table, by their URIs.

use std::sync::Arc;

use bytes::Bytes;
use loader_store::ops::{make_all_directories, with_retries, write_unique};
use loader_store::s3::is_bucket_uri;
use loader_store::{Store, StorePath, Stores};
use uuid::Uuid;

use crate::{Error, Result};

/// The start of the names of logferry's data directories and temporary files, and of its manifests until 0.9.0.
pub const OWN_PREFIX: &str = "logferry-";

/// The end of the uuid in the name of each manifest and manifest list that logferry writes: `logfer` in ASCII.
const OWN_MARK: u128 = 0x6c6f_6766_6572;

fn marked(random: Uuid) -> Uuid {
    Uuid::from_u128(random.as_u128() >> 48 << 48 | OWN_MARK)
}

/// Returns a name of the form that Iceberg's Java writer uses. Some servers refuse all others.
#[must_use]
pub fn manifest_name(random: Uuid) -> String {
    format!("{}-m0.avro", marked(random))
}

pub(crate) fn manifest_list_name(snapshot_id: i64, random: Uuid) -> String {
    format!("snap-{snapshot_id}-1-{}.avro", marked(random))
}

/// Returns true for a file in `metadata` that any release of logferry has written, other than the table's metadata itself.
#[must_use]
pub fn is_own_name(name: &str) -> bool {
    name.starts_with(OWN_PREFIX) || name.contains(&format!("-{OWN_MARK:x}"))
}

/// Opens the stores that a table's URIs name. Clones share them.
#[derive(Debug, Clone)]
pub struct FileIo {
    home: Arc<dyn Store>,
    others: Arc<Stores>,
}

/// Returns the path of a URI, without the scheme and the authority, which writers spell in many ways. A bucket is
/// part of the path.
#[must_use]
pub fn path_of(uri: &str) -> String {
    let path = match uri
        .split_once(':')
        .filter(|(scheme, _)| !scheme.contains('/'))
    {
        Some((_, rest)) if is_bucket_uri(uri) => rest,
        Some((_, rest)) => match rest.strip_prefix("//") {
            Some(rest) => rest.split_once('/').map_or("", |(_, path)| path),
            None => rest,
        },
        None => uri,
    };
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    segments.flat_map(|segment| ["/", segment]).collect()
}

impl FileIo {
    /// Takes the store that has most files, and the means to open others.
    #[must_use]
    pub const fn new(home: Arc<dyn Store>, others: Arc<Stores>) -> Self {
        Self { home, others }
    }

    /// Returns the store and the path of a URI.
    pub async fn locate(&self, uri: &str) -> Result<(Arc<dyn Store>, StorePath)> {
        let at_home = uri
            .strip_prefix(&self.home.describe())
            .and_then(|path| StorePath::new(path).ok());
        if let Some(path) = at_home {
            return Ok((Arc::clone(&self.home), path));
        }
        if is_bucket_uri(uri) != self.home.as_bucket().is_some() {
            return Err(Error::unsupported(
                format!(
                    "the table has the path {uri}, but a table lies in a bucket exactly if its dataset does"
                ),
                "change `output.dataset`; or drop the table if it is new, and set `iceberg.location`",
            ));
        }
        // Files are compared by their paths, which a mount table changes.
        if uri.to_ascii_lowercase().starts_with("viewfs:") {
            return Err(Error::unsupported(
                format!("the table has the path {uri}, which goes through a mount table"),
                "use a table with an hdfs:// location; for a new table, set `iceberg.location` to one, or leave it out",
            ));
        }
        self.others.open(uri).await.map_err(|error| match error {
            loader_store::Error::Location { .. } => Error::unsupported(
                format!("cannot use the table's path: {error}"),
                "logferry writes tables on HDFS, S3 and local disks; for a new table, set `iceberg.location`",
            ),
            other => other.into(),
        })
    }

    pub(crate) async fn read(&self, uri: &str) -> Result<Bytes> {
        let (store, path) = self.locate(uri).await?;
        match with_retries(&*store, || store.read(&path)).await {
            Err(loader_store::Error::NotFound { .. }) => Err(Error::damaged(uri, "is missing")),
            read => Ok(read?),
        }
    }

    /// Calls [`write_unique`] in a directory that it creates if necessary. Returns the file's URI.
    pub(crate) async fn write_new(
        &self,
        directory: &str,
        name: &(dyn Fn(Uuid) -> String + Sync),
        bytes: Bytes,
    ) -> Result<String> {
        let (store, parent) = self.locate(directory).await?;
        let write = || async {
            let path = write_unique(&*store, &parent, name, &bytes).await?;
            Ok(format!("{directory}/{}", path.name()))
        };
        match write().await {
            Err(loader_store::Error::ParentMissing { .. }) => {
                make_all_directories(&*store, &parent).await?;
                Ok(write().await?)
            }
            written => Ok(written?),
        }
    }

    /// Deletes a file or a directory that nothing needs, and returns false if there was none.
    pub async fn delete(&self, uri: &str) -> Result<bool> {
        let (store, path) = self.locate(uri).await?;
        Ok(with_retries(&*store, || store.delete(&path)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::path_of;

    #[test]
    fn every_spelling_of_a_file_has_one_path() {
        for uri in [
            "file:/a/b:c",
            "file:///a//b:c",
            "/a/b:c/",
            "hdfs://nn:8020/a/b:c",
            "hdfs:/a/b:c",
        ] {
            assert_eq!(path_of(uri), "/a/b:c", "{uri}");
        }
    }
}
