//! Detects the erasure coding policy XOR, under which nothing may be written.
//!
//! hdfs-native computes Reed-Solomon parity whatever the policy. Such a file reads well until a DataNode is lost;
//! then HDFS rebuilds wrong bytes from it. The library does not show a file's policy, but the space that the file
//! takes does: of Hadoop's policies, only XOR has a single parity block.

use hdfs_native::{Client, HdfsError};

use crate::StorePath;

/// Returns true if a file of this length shows its number of parity blocks. It must fit into one cell of
/// Hadoop's own policies, and must not fill whole cells of a custom one.
pub(super) const fn shows_parity(len: u64) -> bool {
    len < 1 << 20 && !len.is_multiple_of(1 << 10)
}

/// Returns true if a closed file of `len` bytes has no second replica and yet takes twice its length.
pub(super) async fn is_xor(client: Client, file: &StorePath, len: u64) -> Result<bool, HdfsError> {
    if client.get_file_info(file.as_str()).await?.replication > Some(1) {
        return Ok(false);
    }
    let summary = client.get_content_summary(file.as_str()).await?;
    Ok(summary.length == len && summary.space_consumed == 2 * len)
}
