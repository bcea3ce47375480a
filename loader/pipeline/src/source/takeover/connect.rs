//! Reads positions from the file names of Kafka Connect's HDFS sink.
//!
//! ```text
//! <topics.dir>/<topic>/<any directories>/<topic>+<partition>+<first offset>+<last offset>.<extension>
//! <topics.dir>/+tmp/<topic>/<any directories>/<uuid>_tmp.<extension>
//! ```

use broker_client::protocol::ids::TopicName;
use futures::{StreamExt as _, TryStreamExt as _};
use loader_store::{Entry, Store, StorePath};

use super::{NEW_TOPIC, Offsets};
use crate::error::Error;
use crate::job::JobConfig;
use crate::run::load::store_config;

/// The maximum number of listings in flight.
const LISTINGS_AT_ONCE: usize = 16;

/// Returns the offset after the last committed file of each partition that has one.
pub(super) async fn offsets(
    job: &JobConfig,
    location: &str,
    topic: &TopicName,
) -> Result<Offsets, Error> {
    let (store, root) = loader_store::open(location, &store_config(job)).await?;
    // A commit that stopped halfway has published only some of its files, so the highest name would hide a gap.
    let mut unfinished = None;
    walk(&*store, root.join("+tmp").join(topic.as_str()), |file| {
        unfinished = Some(file.path.clone());
    })
    .await?;
    if let Some(file) = unfinished {
        return Err(Error::Refused {
            problem: format!("the connector is running or did not stop cleanly: it left {}", store.uri(&file)),
            remedy: "let it recover, and delete it or stop it cleanly; if the file is left from an older crash, \
                     delete the file"
                .to_owned(),
        });
    }
    let (directory, mut offsets) = (root.join(topic.as_str()), Offsets::new());
    walk(&*store, directory.clone(), |file| {
        if let Some((partition, next)) = position(topic, file.name()) {
            let known = offsets.entry(partition).or_insert(next);
            *known = next.max(*known);
        }
    })
    .await?;
    if offsets.is_empty() {
        return Err(Error::Refused {
            problem: format!(
                "{} has no file named {topic}+PARTITION+FIRST+LAST",
                store.uri(&directory)
            ),
            remedy: format!("name the connector's `topics.dir` after `connect:`; {NEW_TOPIC}"),
        });
    }
    Ok(offsets)
}

/// Visits every file below a directory, which may be missing. Hidden entries are skipped, as readers skip them.
async fn walk(
    store: &dyn Store,
    root: StorePath,
    mut visit: impl FnMut(&Entry) + Send,
) -> Result<(), Error> {
    let list = |directory: StorePath| async move {
        match store.list(&directory).await {
            Err(loader_store::Error::NotFound { .. }) => Ok(Vec::new()),
            listed => listed,
        }
    };
    let mut level = vec![root];
    while !level.is_empty() {
        let directories = futures::stream::iter(std::mem::take(&mut level));
        let mut listings = directories.map(list).buffer_unordered(LISTINGS_AT_ONCE);
        while let Some(entries) = listings.try_next().await? {
            for entry in entries {
                match entry.is_directory() {
                    // A listing shows a link to a local directory as a file.
                    false
                        if !entry.name().contains('+')
                            && store
                                .stat(&entry.path)
                                .await?
                                .is_some_and(|to| to.is_directory()) =>
                    {
                        level.push(entry.path);
                    }
                    false => visit(&entry),
                    true if entry.name().starts_with('.') => {}
                    true => level.push(entry.path),
                }
            }
        }
    }
    Ok(())
}

/// Returns the partition and the offset after a committed file of the topic.
fn position(topic: &TopicName, name: &str) -> Option<(i32, i64)> {
    // `hdfs dfs -put` adds this to an unfinished copy.
    let numbers = Some(name)
        .filter(|name| !name.ends_with("._COPYING_"))?
        .strip_prefix(topic.as_str())?
        .strip_prefix('+')?
        .split('.')
        .next()?;
    let [partition, first, last] = numbers.split('+').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (first, last) = (first.parse::<i64>().ok()?, last.parse::<i64>().ok()?);
    (0..=last)
        .contains(&first)
        .then_some((partition.parse().ok()?, last.checked_add(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_files_of_the_topic_give_a_position() {
        let topic = "web.clicks".parse().unwrap();
        for (name, expected) in [
            ("web.clicks+3+0000000100+0000000199.avro", Some((3, 200))),
            ("web.clicks+0+5+5.snappy.parquet", Some((0, 6))),
            ("web.clicks+0+5+7", Some((0, 8))),
            ("web.clicks2+0+5+7.avro", None),
            (".web.clicks+0+5+7.avro.crc", None),
            ("web.clicks+0+7+5.avro", None),
            ("web.clicks+0+5.avro", None),
            ("web.clicks+0+5+7.avro._COPYING_", None),
            ("web.clicks+0+0+9223372036854775807.avro", None),
        ] {
            assert_eq!(position(&topic, name), expected, "{name}");
        }
    }
}
