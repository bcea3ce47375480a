//! The settings of a cluster with Kerberos.

use std::path::PathBuf;

use super::owned;
use crate::Kdc;

/// The files of the realm that the cluster's processes use.
#[derive(Debug, Clone)]
pub(super) struct Security {
    krb5_conf: PathBuf,
    keytab: PathBuf,
    web_keytab: PathBuf,
}

impl Security {
    pub(super) fn of(kdc: &Kdc) -> Self {
        Self {
            krb5_conf: kdc.krb5_conf(),
            keytab: kdc.keytab("hdfs/localhost"),
            web_keytab: kdc.keytab("HTTP/localhost"),
        }
    }

    /// The JVM's options. The helper logs in with the keytab, as the superuser.
    pub(super) fn options(&self) -> [String; 2] {
        [
            format!("-Djava.security.krb5.conf={}", self.krb5_conf.display()),
            format!("-Dlogferry.keytab={}", self.keytab.display()),
        ]
    }

    pub(super) fn hdfs_site(&self) -> Vec<(String, String)> {
        let principal = format!("hdfs/localhost@{}", Kdc::REALM);
        let web = format!("HTTP/localhost@{}", Kdc::REALM);
        let keytab = self.keytab.display().to_string();
        owned(&[
            ("dfs.block.access.token.enable", "true"),
            ("dfs.namenode.kerberos.principal", &principal),
            ("dfs.namenode.keytab.file", &keytab),
            ("dfs.datanode.kerberos.principal", &principal),
            ("dfs.datanode.keytab.file", &keytab),
            ("dfs.web.authentication.kerberos.principal", &web),
            (
                "dfs.web.authentication.kerberos.keytab",
                &self.web_keytab.display().to_string(),
            ),
            ("dfs.namenode.kerberos.internal.spnego.principal", &web),
            ("dfs.data.transfer.protection", "authentication"),
            // Allows web pages without TLS.
            ("ignore.secure.ports.for.testing", "true"),
        ])
    }
}
