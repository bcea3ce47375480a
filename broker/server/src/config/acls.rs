//! Access control configuration.

use serde::{Deserialize, Serialize};

use crate::error::Problem;

/// The type of all principals that clients have.
pub(crate) const USER: &str = "User:";

/// Configuration of access control, `[broker.acls]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AclConfig {
    /// Checks every request against the ACLs. Default false, which allows everything. Kafka: `authorizer.class.name`.
    pub enabled: bool,
    /// Principals that may do everything, such as `User:admin`. Default: none. Kafka: `super.users`.
    pub super_users: Vec<String>,
    /// Opens a resource that no ACL mentions to everyone. Default false. Kafka: `allow.everyone.if.no.acl.found`.
    pub allow_everyone_if_no_acl_found: bool,
}

impl AclConfig {
    /// Returns all validation errors.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let is_principal = |text: &String| {
            text.strip_prefix(USER).is_some_and(|name| {
                !name.is_empty() && name != "*" && name.trim() == name && !name.contains(";User:")
            })
        };
        Problem::of_checks([
            (
                self.super_users.iter().all(is_principal),
                "acls.super_users",
                "must list single users as User:NAME, such as [\"User:admin\", \"User:broker\"]",
            ),
            (
                !self.enabled || !self.super_users.is_empty(),
                "acls.super_users",
                "is empty, so a wrong ACL could lock everyone out; name an administrator, such as [\"User:admin\"]",
            ),
        ])
    }

    /// Returns true if any spelling of a user's name is among the super users.
    pub(crate) fn is_super_user(&self, spellings: &[String]) -> bool {
        self.super_users
            .iter()
            .filter_map(|principal| principal.strip_prefix(USER))
            .any(|name| spellings.iter().any(|own| own == name))
    }
}
