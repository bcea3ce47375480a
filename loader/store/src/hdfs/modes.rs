//! Permissions of new files and directories: a default ACL of the parent decides, otherwise the umask.
//!
//! Hadoop's client sends the mode with and without the umask, and the NameNode chooses (HDFS-6962). hdfs-native
//! sends one mode only, so this module asks for the parent's ACL and chooses itself.

use std::collections::BTreeSet;

use broker_common::sync::Mutex;
use hdfs_native::acl::AclEntryScope;
use hdfs_native::{Client, HdfsError};

use super::errors::simple_name;
use crate::StorePath;

/// The maximum number of cached directories.
const MAX_KNOWN: usize = 4_096;

/// Chooses the umask for each new path.
#[derive(Debug)]
pub(super) struct UmaskChooser {
    umask: u32,
    acls_decide: bool,
    /// Directories without a default ACL. The opposite is never cached: after an ACL is removed, new files
    /// would be world-writable.
    plain: Mutex<BTreeSet<StorePath>>,
}

impl UmaskChooser {
    pub(super) fn new(umask: u32, acls_decide: bool) -> Self {
        Self {
            umask,
            acls_decide,
            plain: Mutex::default(),
        }
    }

    /// The umask for a new file or directory; none below a default ACL.
    pub(super) async fn umask(&self, client: &Client, new: &StorePath) -> Result<u32, HdfsError> {
        let asks =
            |directory: &StorePath| self.acls_decide && !self.plain.lock().contains(directory);
        let mut above = new.parent();
        while let Some(directory) = above.filter(asks) {
            let entries = match client.get_acl_status(directory.as_str()).await {
                Ok(acl) => acl.entries,
                Err(HdfsError::RPCError(class, text)) => match simple_name(&class) {
                    // Missing parents inherit from the nearest directory that exists.
                    "FileNotFoundException" => {
                        above = directory.parent();
                        continue;
                    }
                    "AclException"
                    | "UnsupportedOperationException"
                    | "RpcNoSuchMethodException" => Vec::new(),
                    // The following request fails in the same way and reports the right path.
                    "AccessControlException" | "ParentNotDirectoryException" => break,
                    _ => return Err(HdfsError::RPCError(class, text)),
                },
                Err(error) => return Err(error),
            };
            if entries
                .iter()
                .any(|entry| matches!(entry.scope, AclEntryScope::Default))
            {
                return Ok(0);
            }
            self.remember(directory);
            break;
        }
        Ok(self.umask)
    }

    /// Records a directory that this client has just created. It has no default ACL if its parent has none.
    pub(super) fn made(&self, directory: &StorePath) {
        if directory
            .parent()
            .is_some_and(|parent| self.plain.lock().contains(&parent))
        {
            self.remember(directory.clone());
        }
    }

    fn remember(&self, directory: StorePath) {
        let mut plain = self.plain.lock();
        if plain.len() >= MAX_KNOWN {
            plain.clear();
        }
        plain.insert(directory);
    }
}
