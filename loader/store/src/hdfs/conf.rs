//! The meaning of Hadoop's keys for this store, and the configuration that hdfs-native gets.
//!
//! hdfs-native expands and trims nothing, so it reads no file here: it gets the values of [`Site`].

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use super::site::{self, Environment, Site, refuse};
use crate::{Error, Result, StoreConfig};

/// NEVER, since hdfs-native fails the write under DEFAULT when a DataNode of three dies.
const REPLACE_POLICY: &str = "dfs.client.block.write.replace-datanode-on-failure.policy";
const REPLACE_BEST_EFFORT: &str = "dfs.client.block.write.replace-datanode-on-failure.best-effort";
const FAILOVER_MAX_ATTEMPTS: &str = "dfs.client.failover.max.attempts";
const FAILOVER_MAX_BACKOFF: &str = "dfs.client.failover.sleep.max.millis";
const FAILOVER_RESOLVE: &str = "dfs.client.failover.resolve-needed";

/// The address of the key server for encryption zones.
pub(super) const KEY_PROVIDER: &str = "hadoop.security.key.provider.path";

pub(super) const UMASK: &str = "fs.permissions.umask-mode";

const AUTHENTICATION: &str = "hadoop.security.authentication";

/// The keys that hdfs-native does not get. The store sets the sizes for each file itself. It accepts the principal and
/// the protection that a NameNode announces, because one configuration may serve several clusters and realms.
const WITHHELD: [&str; 6] = [
    "dfs.blocksize",
    "dfs.block.size",
    "dfs.replication",
    "dfs.namenode.kerberos.principal",
    "dfs.namenode.kerberos.principal.pattern",
    "hadoop.rpc.protection",
];

/// Lets a configuration with Kerberos also reach a cluster without it.
const FALLBACK_TO_SIMPLE: &str = "ipc.client.fallback-to-simple-auth-allowed";

/// Hadoop's default NameNode port.
const DEFAULT_PORT: u16 = 8020;

/// The properties of core-site.xml and hdfs-site.xml.
#[derive(Debug, Default)]
pub(crate) struct HadoopConf {
    dir: Option<PathBuf>,
    properties: Site,
}

/// The `NameNodes` to connect to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    /// `host:port`, or the name service.
    pub(crate) authority: String,
    /// The authority for messages, including the addresses of a name service.
    pub(crate) address: String,
    /// The name service, if it is one.
    pub(crate) nameservice: Option<String>,
    /// Id and `host:port` of each NameNode of a name service.
    namenodes: Vec<(String, String)>,
}

impl Cluster {
    /// The number of `NameNodes`.
    pub(crate) fn count(&self) -> usize {
        self.namenodes.len().max(1)
    }

    pub(crate) fn has_several(&self) -> bool {
        self.count() > 1
    }

    /// `host:port` of one NameNode.
    pub(crate) fn namenode(&self, index: usize) -> &str {
        self.namenodes
            .get(index)
            .map_or(&self.authority, |(_, address)| address)
    }
}

/// The `NameNodes` that one client talks to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NameNodeGroup {
    /// This one, without retries.
    Only(usize),
    /// All of them in turn, starting with this one.
    From(usize),
}

/// Replaces a name that stands for several `NameNodes` with their addresses.
fn resolved((id, address): (String, String)) -> Vec<(String, String)> {
    let found = address.to_socket_addrs().into_iter().flatten();
    let numbered =
        |(number, found): (usize, SocketAddr)| (format!("{id}-{number}"), found.to_string());
    let found: Vec<_> = found
        .filter(SocketAddr::is_ipv4)
        .enumerate()
        .map(numbered)
        .collect();
    if found.is_empty() {
        vec![(id, address)]
    } else {
        found
    }
}

/// Adds the default port to a host without one; None if the text is neither `host` nor `host:port`.
fn with_port(address: &str) -> Option<String> {
    match address.rsplit_once(':') {
        _ if address.is_empty() || address.contains('$') => None,
        Some((host, port)) => {
            (!host.is_empty() && port.parse::<u16>().is_ok()).then(|| address.to_owned())
        }
        None => Some(format!("{address}:{DEFAULT_PORT}")),
    }
}

/// The authority of `hdfs://authority/path`. Hadoop also takes the authority alone.
fn authority_of(uri: &str) -> Option<&str> {
    match uri.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("hdfs") => rest.split('/').next(),
        _ => (!uri.contains('/') && uri != "local").then_some(uri),
    }
}

impl HadoopConf {
    /// Reads the configuration from the directory in `config` or in Hadoop's environment variables.
    pub(crate) fn load(config: &StoreConfig) -> Result<Self> {
        let from_env = || {
            // A crontab passes a variable that it lacks on as an empty one.
            let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
            let home = || variable("HADOOP_HOME").map(|h| Path::new(&h).join("etc/hadoop"));
            variable("HADOOP_CONF_DIR").map(PathBuf::from).or_else(home)
        };
        match config.hadoop_conf_dir.clone().or_else(from_env) {
            Some(dir) => Self::read(dir),
            None => Ok(Self::default()),
        }
    }

    fn read(dir: PathBuf) -> Result<Self> {
        Ok(Self {
            properties: Site::read(&dir, &Environment::of_process())?,
            dir: Some(dir),
        })
    }

    pub(crate) fn s3_properties(&self) -> std::collections::BTreeMap<String, String> {
        let own = self
            .properties
            .iter()
            .filter(|(key, _)| key.starts_with("fs.s3a."));
        own.map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// The properties, or `None` without a configuration directory.
    pub(super) fn site(&self) -> Option<&Site> {
        self.dir.as_ref().map(|_| &self.properties)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key)
    }

    fn refuse_value(&self, key: &str, value: &str, reason: &str) -> Error {
        let dir = self
            .dir
            .as_deref()
            .unwrap_or_else(|| Path::new("HADOOP_CONF_DIR"));
        let reason = match value.contains("${") {
            true => "it uses a variable that is unset or refers to itself",
            false => reason,
        };
        refuse(dir, format!("{key} is {value:?}: {reason}"))
    }

    /// The namenodes of `authority`, or of `fs.defaultFS` if there is none.
    pub(crate) fn cluster(&self, location: &str, authority: Option<&str>) -> Result<Cluster> {
        let authority = match authority {
            Some(authority) => authority,
            None => self.default_authority(location)?,
        };
        if let Some(ids) = self.get(&format!("dfs.ha.namenodes.{authority}")) {
            return self.nameservice(authority, ids);
        }
        let authority = with_port(authority).ok_or_else(|| Error::Location {
            location: location.to_owned(),
            reason: format!("{authority:?} is not host:port or a name service"),
        })?;
        Ok(Cluster {
            address: authority.clone(),
            authority,
            nameservice: None,
            namenodes: Vec::new(),
        })
    }

    fn default_authority(&self, location: &str) -> Result<&str> {
        const KEY: &str = "fs.defaultFS";
        let Some(default) = self.get(KEY) else {
            let reason = match self.dir {
                Some(_) => "it has no namenode, and there is no fs.defaultFS in core-site.xml",
                None => {
                    "it has no namenode, and HADOOP_CONF_DIR, which leads to fs.defaultFS, is not set; cron and systemd do not take it from your shell"
                }
            };
            let (location, reason) = (location.to_owned(), reason.to_owned());
            return Err(Error::Location { location, reason });
        };
        if super::viewfs::split(default).is_some() {
            let reason = format!(
                "it has no namenode, and {KEY} is the mount table {default}: write viewfs:///path"
            );
            return Err(crate::location::refuse(location, reason));
        }
        let authority = authority_of(default)
            .filter(|authority| !authority.is_empty() && !authority.contains("${"));
        authority.ok_or_else(|| self.refuse_value(KEY, default, "it must be hdfs://namenode:port"))
    }

    fn nameservice(&self, name: &str, ids: &str) -> Result<Cluster> {
        let mut namenodes = Vec::new();
        for id in site::items(ids) {
            let key = format!("dfs.namenode.rpc-address.{name}.{id}");
            match self
                .get(&key)
                .map(|value| (value, authority_of(value).and_then(with_port)))
            {
                Some((_, Some(address))) => namenodes.push((id.to_owned(), address)),
                Some((value, None)) => {
                    tracing::warn!("ignoring namenode {id}: {key} is {value:?}, not host:port");
                }
                None => tracing::warn!("ignoring namenode {id}: {key} is not set"),
            }
        }
        let resolve = self.get(&format!("{FAILOVER_RESOLVE}.{name}"));
        if resolve.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            namenodes = namenodes.into_iter().flat_map(resolved).collect();
        }
        let addresses: Vec<&str> = namenodes.iter().map(|(_, address)| &**address).collect();
        if addresses.is_empty() {
            let key = format!("dfs.ha.namenodes.{name}");
            return Err(self.refuse_value(
                &key,
                ids,
                "none of these namenodes has a usable dfs.namenode.rpc-address",
            ));
        }
        Ok(Cluster {
            authority: name.to_owned(),
            address: format!("{name} ({})", addresses.join(", ")),
            nameservice: Some(name.to_owned()),
            namenodes,
        })
    }

    /// The whole configuration for hdfs-native, in the one spelling that it understands.
    pub(crate) fn for_client(
        &self,
        cluster: &Cluster,
        route: NameNodeGroup,
    ) -> HashMap<String, String> {
        let set = self
            .properties
            .iter()
            .filter(|(key, value)| !value.is_empty() && !WITHHELD.contains(&key.as_str()));
        let mut all: HashMap<_, _> = set
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        if let Some(method) = all.get_mut(AUTHENTICATION) {
            method.make_ascii_lowercase();
        }
        if let Some(name) = &cluster.nameservice {
            // The store chooses the NameNode and the order, and reads from no observer.
            let suffix = format!(".{name}");
            all.retain(|key, _| {
                !(key.starts_with("dfs.client.failover.") && key.ends_with(&suffix))
            });
            let (first, count) = match route {
                NameNodeGroup::Only(index) => (index, 1),
                NameNodeGroup::From(index) => (index, cluster.count()),
            };
            let ids = cluster.namenodes.iter().map(|(id, _)| &**id);
            let ids: Vec<&str> = ids.cycle().skip(first).take(count).collect();
            all.insert(format!("dfs.ha.namenodes.{name}"), ids.join(","));
            for (id, address) in &cluster.namenodes {
                all.insert(
                    format!("dfs.namenode.rpc-address.{name}.{id}"),
                    address.clone(),
                );
            }
        }
        all.extend(self.overrides(cluster, route));
        all
    }

    /// Returns defaults for hdfs-native for keys that the files do not set, and the retries of `route`.
    fn overrides(&self, cluster: &Cluster, route: NameNodeGroup) -> Vec<(String, String)> {
        // A single NameNode is retried after 1 s and 2 s, then counts as unreachable.
        let defaults = [
            (REPLACE_POLICY, "NEVER"),
            (REPLACE_BEST_EFFORT, "true"),
            (FAILOVER_MAX_ATTEMPTS, "2"),
            (FALLBACK_TO_SIMPLE, "true"),
        ];
        let open = defaults
            .into_iter()
            .filter(|(key, _)| self.get(key).is_none());
        let mut overrides: Vec<_> = open
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        if cluster.has_several() {
            // Two rounds a second for about 30 s outlast a failover.
            let attempts = match route {
                NameNodeGroup::Only(_) => 0,
                NameNodeGroup::From(_) => cluster.count().saturating_mul(60),
            };
            overrides.push((FAILOVER_MAX_ATTEMPTS.to_owned(), attempts.to_string()));
            overrides.push((FAILOVER_MAX_BACKOFF.to_owned(), "500".to_owned()));
        }
        overrides
    }

    /// Returns true if `hadoop.security.authentication` asks for more than the user's name.
    pub(crate) fn uses_kerberos(&self) -> bool {
        self.get(AUTHENTICATION)
            .is_some_and(|method| !method.is_empty() && !method.eq_ignore_ascii_case("simple"))
    }

    /// Returns true if the files say that connections to `DataNodes` use SASL.
    pub(crate) fn protects_data(&self) -> bool {
        self.get("dfs.data.transfer.protection")
            .is_some_and(|level| !level.is_empty())
            || self
                .get("dfs.encrypt.data.transfer")
                .is_some_and(|on| on.eq_ignore_ascii_case("true"))
    }

    /// `fs.permissions.umask-mode`, by default 022 as in Hadoop.
    pub(crate) fn umask(&self) -> Result<u32> {
        let Some(value) = self.get(UMASK) else {
            return Ok(0o022);
        };
        site::umask(value)
            .ok_or_else(|| self.refuse_value(UMASK, value, "write it as 022 or as u=rwx,g=rx,o=rx"))
    }

    /// `dfs.replication`, if set; else the NameNode's default holds.
    pub(crate) fn replication(&self) -> Result<Option<u32>> {
        const KEY: &str = "dfs.replication";
        let Some(value) = self.get(KEY) else {
            return Ok(None);
        };
        match value.parse() {
            Ok(replication) if replication > 0 => Ok(Some(replication)),
            _ => Err(self.refuse_value(KEY, value, "it is not a positive number")),
        }
    }

    /// `dfs.blocksize` in bytes, if set (with Hadoop's suffixes k, m, g, t); else the NameNode's
    /// default holds.
    pub(crate) fn block_size(&self) -> Result<Option<u64>> {
        const KEY: &str = "dfs.blocksize";
        let Some(value) = self.get(KEY) else {
            return Ok(None);
        };
        let digits = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = value
            .strip_prefix(digits)
            .unwrap_or_default()
            .to_ascii_lowercase();
        let shift = match unit.as_str() {
            "" => Some(0),
            "k" => Some(10),
            "m" => Some(20),
            "g" => Some(30),
            "t" => Some(40),
            _ => None,
        };
        let bytes = shift.zip(digits.parse::<u64>().ok());
        match bytes.and_then(|(shift, number)| number.checked_mul(1 << shift)) {
            Some(bytes) if bytes > 0 => Ok(Some(bytes)),
            _ => Err(self.refuse_value(KEY, value, "it is not a size such as 134217728 or 128m")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conf(properties: &[(&str, &str)]) -> HadoopConf {
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        HadoopConf {
            dir: None,
            properties: properties.iter().map(own).collect(),
        }
    }

    const HA: &[(&str, &str)] = &[
        ("fs.defaultFS", "hdfs://ns1"),
        ("dfs.ha.namenodes.ns1", "a, b"),
        ("dfs.namenode.rpc-address.ns1.a", "h1:9000"),
        ("dfs.namenode.rpc-address.ns1.b", "h2:9000"),
    ];

    #[test]
    fn reads_the_two_files_and_the_second_wins() {
        let temp = tempfile::tempdir().unwrap();
        let write = |file: &str, value: &str| {
            let xml = format!(
                "<?xml version=\"1.0\"?>\n<configuration><!-- c --><property><name>dfs.replication\
                 </name><value>{value}</value></property></configuration>"
            );
            std::fs::write(temp.path().join(file), xml).unwrap();
        };
        write("core-site.xml", "1");
        let config = StoreConfig {
            hadoop_conf_dir: Some(temp.path().into()),
            ..Default::default()
        };
        assert_eq!(
            HadoopConf::load(&config).unwrap().replication().unwrap(),
            Some(1)
        );
        write("hdfs-site.xml", "2");
        assert_eq!(
            HadoopConf::load(&config).unwrap().replication().unwrap(),
            Some(2)
        );
        std::fs::write(temp.path().join("hdfs-site.xml"), "<configuration>").unwrap();
        let error = HadoopConf::load(&config).unwrap_err();
        assert!(error.to_string().contains("hdfs-site.xml"), "{error}");
    }

    #[test]
    fn a_directory_without_configuration_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let error = HadoopConf::read(temp.path().join("typo")).unwrap_err();
        assert!(matches!(error, Error::HadoopConfig { .. }), "{error:?}");
    }

    #[test]
    fn finds_the_namenodes() {
        let of = |conf: &HadoopConf, authority| conf.cluster("test", authority).unwrap();
        let single = of(&conf(&[]), Some("nn"));
        assert_eq!(
            (single.authority.as_str(), single.nameservice),
            ("nn:8020", None)
        );
        assert_eq!(of(&conf(&[]), Some("nn:9")).address, "nn:9");
        assert_eq!(
            of(&conf(&[("fs.defaultFS", "hdfs://d:1/x")]), None).authority,
            "d:1"
        );
        let ha = of(&conf(HA), None);
        assert_eq!(ha.address, "ns1 (h1:9000, h2:9000)");
        assert_eq!(ha.nameservice.as_deref(), Some("ns1"));
        for default in [
            None,
            Some("file:///"),
            Some("hdfs://"),
            Some("hdfs://${nn}:1"),
        ] {
            let properties: Vec<_> = default.map(|d| ("fs.defaultFS", d)).into_iter().collect();
            assert!(
                conf(&properties).cluster("test", None).is_err(),
                "{default:?}"
            );
        }
        assert!(conf(&[]).cluster("test", Some("nn:port")).is_err());
        assert!(
            conf(&[("dfs.ha.namenodes.x", "a")])
                .cluster("test", Some("x"))
                .is_err()
        );
    }

    #[test]
    fn overrides_only_what_the_files_leave_open() {
        let get = |conf: &HadoopConf, route| -> HashMap<String, String> {
            let cluster = conf.cluster("test", Some("ns1")).unwrap();
            conf.overrides(&cluster, route).into_iter().collect()
        };
        let open = get(&conf(&[]), NameNodeGroup::From(0));
        assert_eq!(open[REPLACE_POLICY], "NEVER");
        assert_eq!(open[FAILOVER_MAX_ATTEMPTS], "2");
        assert_eq!(open[FALLBACK_TO_SIMPLE], "true");
        let set = conf(&[
            (REPLACE_POLICY, "ALWAYS"),
            (FAILOVER_MAX_ATTEMPTS, "9"),
            (FALLBACK_TO_SIMPLE, "false"),
        ]);
        assert_eq!(
            get(&set, NameNodeGroup::From(0))
                .into_keys()
                .collect::<Vec<_>>(),
            [REPLACE_BEST_EFFORT]
        );
        assert_eq!(
            get(&conf(HA), NameNodeGroup::Only(1))[FAILOVER_MAX_ATTEMPTS],
            "0"
        );
    }

    #[test]
    fn the_route_alone_decides_the_namenodes_and_their_order() {
        const PROVIDER: &str = "dfs.client.failover.proxy.provider.ns1";
        let conf = conf(&[HA, &[(PROVIDER, "ObserverReadProxyProvider")]].concat());
        let cluster = conf.cluster("test", None).unwrap();
        for (route, ids) in [
            (NameNodeGroup::Only(1), "b"),
            (NameNodeGroup::From(1), "b,a"),
        ] {
            let all = conf.for_client(&cluster, route);
            assert_eq!(all["dfs.ha.namenodes.ns1"], ids);
            assert!(!all.contains_key(PROVIDER));
        }
    }

    #[test]
    fn the_client_gets_one_spelling() {
        let conf = conf(&[
            ("fs.defaultFS", "ns1"),
            ("dfs.ha.namenodes.ns1", "a\n b, c"),
            ("dfs.namenode.rpc-address.ns1.a", "h1"),
            ("dfs.namenode.rpc-address.ns1.b", "hdfs://h2:9000"),
            ("dfs.data.transfer.protection", ""),
            (AUTHENTICATION, "SIMPLE"),
        ]);
        let all = conf.for_client(&conf.cluster("test", None).unwrap(), NameNodeGroup::From(0));
        assert_eq!(all["dfs.ha.namenodes.ns1"], "a,b");
        assert_eq!(all["dfs.namenode.rpc-address.ns1.a"], "h1:8020");
        assert_eq!(all["dfs.namenode.rpc-address.ns1.b"], "h2:9000");
        assert_eq!(all[AUTHENTICATION], "simple");
        assert!(!all.contains_key("dfs.data.transfer.protection"));
    }

    #[test]
    fn file_settings_follow_hadoop() {
        assert_eq!(conf(&[]).umask().unwrap(), 0o022);
        assert_eq!(
            conf(&[("fs.permissions.umask-mode", "027")])
                .umask()
                .unwrap(),
            0o027
        );
        assert!(
            conf(&[("fs.permissions.umask-mode", "u=all")])
                .umask()
                .is_err()
        );
        for (text, bytes) in [("134217728", 1 << 27), ("128m", 1 << 27), ("1G", 1 << 30)] {
            let conf = conf(&[("dfs.blocksize", text)]);
            assert_eq!(conf.block_size().unwrap(), Some(bytes), "{text}");
        }
        for bad in ["", "m", "0", "1x", "-1", "99999999999t"] {
            assert!(
                conf(&[("dfs.blocksize", bad)]).block_size().is_err(),
                "{bad}"
            );
        }
        assert!(conf(&[("dfs.replication", "0")]).replication().is_err());
        assert_eq!(conf(&[]).replication().unwrap(), None);
    }
}
