//! `[iceberg]`: the table that a dataset's files belong to.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use broker_client::TlsConfig;
use bytesize::ByteSize;
use loader_dataset::commit::packs;
use loader_store::s3::is_bucket_uri;
use serde::{Deserialize, Serialize};

use super::placeholders::{TOPIC, placeholder};
use super::{JobConfig, TimeGrain};
use crate::quantity::Period;

/// `[iceberg]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct IcebergConfig {
    /// The address of a REST catalog, or `thrift://…` for a Hive Metastore. Default: none; the table lies in
    /// `<dataset>/_iceberg`.
    pub catalog: Option<String>,
    /// `namespace.table` in the catalog, in which `{topic}` stands for the name of the topic in lower case.
    pub table: Option<String>,
    /// The location of a new table in a catalog. Default `<dataset>/_iceberg`.
    pub location: Option<String>,
    /// The warehouse, for a REST catalog that serves several.
    pub warehouse: Option<String>,
    /// The URL of an HTTP proxy for a REST catalog.
    pub proxy: Option<String>,
    /// A file that contains only a bearer token.
    pub token_file: Option<PathBuf>,
    /// An environment variable that holds a bearer token.
    pub token_env: Option<String>,
    /// An OAuth client that fetches the tokens.
    pub oauth: Option<OAuthConfig>,
    /// Certificates for `https://`. Default: the system's CAs, and no client certificate.
    pub tls: Option<TlsConfig>,
    /// The Metastore's Kerberos principal. Default: no SASL.
    pub principal: Option<String>,
    /// The timeout of each call to the catalog. Default 1 min.
    pub timeout: Period,
    /// The service for which requests to the catalog are signed with the keys of `[s3]`, such as `glue`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_name: Option<String>,
    /// Its region. Default: that of `[s3]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_region: Option<String>,
    /// Reaches the table's files with keys from the catalog.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub vended_credentials: bool,
    /// Keeps all data files of a new table inside its location, as in a bucket.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub data_in_location: bool,
    /// Table properties, which each load sets.
    pub properties: BTreeMap<String, String>,
    /// The age of the event time at which rows expire. Default: never.
    pub keep: Option<Period>,
    /// The age of a run from which its files are merged. Default 1 day.
    pub min_age: Period,
    /// The target size of a merged file. Default 128 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub file_bytes: ByteSize,
    /// Makes a load maintain the table if that was last done longer ago than this. Default: never.
    pub maintain_every: Option<Period>,
    /// Makes a load merge the table's files and expire its snapshots after this many runs. Default: 100 under `--every`, else never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintain_runs: Option<u32>,
    /// The number of old manifests that become one file, or 0 for none. Default: 1,000 under `--every`, else 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pack_runs: Option<u32>,
    /// The table's sort order: columns or paths, each optionally followed by `desc`. Default: the order that the table has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sort_by: Option<Vec<String>>,
}

/// `[iceberg.oauth]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OAuthConfig {
    /// The address that issues tokens.
    pub token_url: String,
    /// The client's name.
    pub client_id: String,
    /// A file that contains only its secret.
    pub client_secret_file: Option<PathBuf>,
    /// An environment variable that holds its secret.
    pub client_secret_env: Option<String>,
    /// The scope of the tokens. Default `catalog`.
    pub scope: Option<String>,
}

impl Default for IcebergConfig {
    fn default() -> Self {
        Self {
            catalog: None,
            table: None,
            location: None,
            warehouse: None,
            proxy: None,
            token_file: None,
            token_env: None,
            oauth: None,
            tls: None,
            principal: None,
            signing_name: None,
            signing_region: None,
            vended_credentials: false,
            data_in_location: false,
            timeout: Period::from_ms(60_000),
            properties: BTreeMap::new(),
            keep: None,
            min_age: Period::days(1),
            file_bytes: ByteSize::mib(128),
            maintain_every: None,
            maintain_runs: None,
            pack_runs: None,
            sort_by: None,
        }
    }
}

impl JobConfig {
    /// Gives a table the defaults of `load --every`.
    #[doc(hidden)]
    pub fn use_continuous_defaults(&mut self) {
        self.iceberg = self.table().cloned();
        if let Some(table) = &mut self.iceberg {
            table.maintain_every.get_or_insert(Period::days(1));
            table.maintain_runs.get_or_insert(100);
            table.pack_runs.get_or_insert(1_000);
        }
    }

    /// Returns `[iceberg]`. In a bucket, a missing one counts as an empty one.
    #[must_use]
    pub fn table(&self) -> Option<&IcebergConfig> {
        static DEFAULT: LazyLock<IcebergConfig> = LazyLock::new(IcebergConfig::default);
        self.iceberg
            .as_ref()
            .or_else(|| is_bucket_uri(&self.output.dataset).then(|| &*DEFAULT))
    }
}

fn is_http(address: &str) -> bool {
    address.starts_with("http://") || address.starts_with("https://")
}

impl IcebergConfig {
    /// Returns the path of each entry in `sort_by`, and true if it is descending.
    pub(crate) fn sort_columns(&self) -> impl Iterator<Item = (&str, bool)> {
        self.sort_by
            .iter()
            .flatten()
            .map(|entry| match entry.trim().rsplit_once(' ') {
                Some((path, word)) if word.eq_ignore_ascii_case("desc") => (path.trim_end(), true),
                Some((path, word)) if word.eq_ignore_ascii_case("asc") => (path.trim_end(), false),
                _ => (entry.trim(), false),
            })
    }

    pub(crate) fn has_rest_catalog(&self) -> bool {
        self.catalog.as_deref().is_some_and(is_http)
    }

    /// Returns only the keys that decide which table the files are for.
    pub(crate) fn identity(&self) -> Self {
        Self {
            catalog: self.catalog.clone(),
            table: self.table.clone(),
            ..Self::default()
        }
    }

    fn bucket_problems(&self, is_in_bucket: bool) -> Vec<String> {
        let is_signed = self.signing_name.is_some();
        broken([
            (
                self.location
                    .as_deref()
                    .is_some_and(|uri| is_bucket_uri(uri) != is_in_bucket),
                "`iceberg.location` must lie in a bucket if `output.dataset` does, and only then",
            ),
            (
                (is_signed || self.vended_credentials)
                    && !(is_in_bucket && self.has_rest_catalog()),
                "`iceberg.signing_name` and `vended_credentials` need a REST catalog and a dataset in a bucket",
            ),
            (
                is_signed
                    && (self.oauth.is_some()
                        || self.token_file.is_some()
                        || self.token_env.is_some()),
                "`[iceberg]` may have `signing_name` or a token, but not both",
            ),
            (
                self.signing_region.is_some() && !is_signed,
                "`iceberg.signing_region` needs `signing_name`",
            ),
        ])
    }

    pub(super) fn catalog_problems(&self, job: &JobConfig) -> Vec<String> {
        let (catalog, is_rest) = (self.catalog.as_deref(), self.has_rest_catalog());
        let is_hive = catalog.is_some_and(|address| address.starts_with("thrift://"));
        let has_token = self.token_file.is_some() || self.token_env.is_some();
        let has_rest_keys = has_token
            || self.oauth.is_some()
            || self.tls.is_some()
            || self.warehouse.is_some()
            || self.proxy.is_some();
        let oauth = self.oauth.as_ref();
        let rules = [
            (
                catalog.is_some() && !is_rest && !is_hive,
                "`iceberg.catalog` must begin with http://, https:// or thrift://",
            ),
            (
                catalog.is_some_and(|address| address.contains(['@', '?'])),
                "`iceberg.catalog` is stored with each run, so it must have no user and no query; use `iceberg.token_file`, `iceberg.oauth` or `iceberg.warehouse`",
            ),
            (
                catalog.is_some() != self.table.is_some(),
                "`iceberg.catalog` and `iceberg.table` need each other",
            ),
            (
                catalog.is_none() && self.location.is_some(),
                "`iceberg.location` needs `iceberg.catalog`",
            ),
            (
                has_rest_keys && !is_rest,
                "`iceberg.warehouse`, `proxy`, `tls`, `oauth` and tokens need a REST catalog",
            ),
            (
                self.principal.is_some() && !is_hive,
                "`iceberg.principal` needs a thrift:// catalog",
            ),
            (
                has_token && oauth.is_some(),
                "`[iceberg]` may have a token or `oauth`, but not both",
            ),
            (
                oauth.is_some_and(|oauth| !is_http(&oauth.token_url)),
                "`iceberg.oauth.token_url` must begin with http:// or https://",
            ),
            (
                oauth.is_some_and(|oauth| {
                    oauth.client_secret_file.is_none() && oauth.client_secret_env.is_none()
                }),
                "`iceberg.oauth` needs `client_secret_file` or `client_secret_env`",
            ),
            (
                is_rest
                    && self.table.as_ref().is_some_and(|name| {
                        !name.contains('.') || name.split('.').any(str::is_empty)
                    }),
                "`iceberg.table` is not NAMESPACE.TABLE",
            ),
        ];
        let mut problems = broken(rules);
        let placeholder = placeholder(job).unwrap_or(TOPIC);
        for (key, text) in [("table", &self.table), ("location", &self.location)] {
            let is_own_name = key == "table" && job.is_for_one_topic;
            if text.as_ref().is_some_and(|text| {
                text.contains(placeholder) != job.output.dataset.contains(placeholder)
            }) && !is_own_name
            {
                problems.push(format!("`iceberg.{key}` must contain {placeholder} if `output.dataset` does, and only then"));
            }
        }
        if let Some((address, table)) = catalog.zip(self.table.as_ref()).filter(|_| is_hive) {
            let name = table
                .replace(placeholder, "t")
                .parse::<loader_hive::TableName>();
            problems.extend(name.err().map(|why| format!("`iceberg.table` {why}")));
            problems.extend(
                loader_hive::addresses(address)
                    .err()
                    .map(|why| format!("`iceberg.catalog` {why}")),
            );
        }
        problems
    }
}

pub(super) fn broken<const N: usize>(rules: [(bool, &str); N]) -> Vec<String> {
    rules
        .into_iter()
        .filter(|(is_broken, _)| *is_broken)
        .map(|(_, problem)| problem.to_owned())
        .collect()
}

/// Returns the mistakes in `[iceberg]`, and its conflicts with other tables.
pub(super) fn problems(job: &JobConfig) -> Vec<String> {
    let Some(iceberg) = job.table() else {
        return Vec::new();
    };
    let has_time_key = job.grouping.keys.iter().any(|key| key.time.is_some());
    let is_in_bucket = is_bucket_uri(&job.output.dataset);
    if is_in_bucket && (job.hive.is_some() || !job.output.format.is_parquet()) {
        return vec!["a dataset in a bucket is always an Iceberg table of Parquet files; remove `[hive]` and `output.format`, and name a Metastore in `iceberg.catalog`".to_owned()];
    }
    let is_own = |key: &String| key == "format-version" || key.starts_with("logferry.");
    let rules = [
        (
            job.hive.is_some(),
            "a job may have `[iceberg]` or `[hive]`, but not both; `iceberg.catalog` may name the Metastore",
        ),
        (
            !job.output.format.is_parquet(),
            "`[iceberg]` needs `output.format = \"parquet\"`",
        ),
        (
            !job.output.parquet.compatibility.is_standard(),
            "`[iceberg]` fixes the Parquet types; remove `output.parquet.compatibility`",
        ),
        (
            has_time_key && TimeGrain::of(&job.grouping).is_none(),
            "a table is partitioned by year, month, day or hour, so the time keys of `grouping` must together give exactly one of them, such as \"%Y-%m-%d\" and \"%H\"",
        ),
        (
            iceberg.keep.is_some() && !has_time_key,
            "`iceberg.keep` needs a time key in `grouping`",
        ),
        (
            iceberg
                .keep
                .is_some_and(|keep| keep < job.grouping.max_past),
            "`iceberg.keep` is shorter than `grouping.max_past`, so rows could expire as soon as they are loaded; raise the one or lower the other",
        ),
        (
            iceberg.maintain_runs == Some(0),
            "`iceberg.maintain_runs` is 0",
        ),
        (
            iceberg.pack_runs > Some(packs::MAX_RUNS),
            "`iceberg.pack_runs` is above 10000",
        ),
        (iceberg.timeout.as_ms() == 0, "`iceberg.timeout` is 0"),
        (
            iceberg.file_bytes.as_u64() == 0,
            "`iceberg.file_bytes` is 0",
        ),
        (
            iceberg.properties.keys().any(is_own),
            "`iceberg.properties` must not set `format-version` or a key that begins with `logferry.`",
        ),
    ];
    [
        iceberg.catalog_problems(job),
        iceberg.bucket_problems(is_in_bucket),
        broken(rules),
    ]
    .concat()
}
