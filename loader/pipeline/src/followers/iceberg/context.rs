//! The connection to a job's catalog, which its datasets share.

use std::sync::Arc;

use broker_client::SecretSource;

use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::manifest::TablePin;
use loader_hive::Metastore;
use loader_iceberg::catalog::{
    CatalogEntry, Credentials, HiveEntry, PathEntry, RestCatalog, RestEntry, RestSettings,
};
use loader_iceberg::io::FileIo;
use loader_iceberg::listing::FileLister;
use loader_rows::partitioner::EventTimeSource;
use loader_store::{StorePath, Stores};
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::follower::TableFollower;
use super::identity::LastCommit;
use super::names::TableNames;
use crate::error::{Error, config, refused};
use crate::followers::{Access, DatasetHead};
use crate::job::clients::metastore_at;
use crate::job::placeholders::{name_in, placeholder};
use crate::job::{IcebergConfig, JobConfig};

/// The means to reach the tables of a job's datasets.
#[derive(Debug)]
pub struct IcebergContext {
    pub(super) job: Option<JobConfig>,
    stores: Arc<Stores>,
    catalog: OnceCell<Catalog>,
    /// Held during a step of a current-state table, which may take all of `engine.memory`.
    pub(super) memory: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Clone)]
enum Catalog {
    None,
    Rest(Arc<RestCatalog>),
    Hive(Metastore),
}

impl IcebergContext {
    /// Without a job that has `[iceberg]`, a table is found at the address that its dataset has recorded, with no credentials.
    #[must_use]
    pub fn new(job: Option<&JobConfig>, stores: Arc<Stores>) -> Self {
        Self {
            job: job.cloned(),
            stores,
            catalog: OnceCell::new(),
            memory: Arc::default(),
        }
    }

    /// Returns a context that connects again, but shares the memory of this one.
    pub(crate) fn reconnected(&self, stores: Arc<Stores>) -> Self {
        Self {
            memory: Arc::clone(&self.memory),
            ..Self::new(self.job.as_ref(), stores)
        }
    }

    /// Returns the follower of a dataset's table; `None` for a plain dataset.
    pub(crate) async fn follower(
        &self,
        at: DatasetHead<'_>,
    ) -> Result<Option<TableFollower>, Error> {
        if at.pin().is_none() {
            return Ok(None);
        }
        let dataset = Dataset::require(at.place).await?.uuid;
        self.follower_of(at, dataset).await.map(Some)
    }

    /// Returns the follower of another job's dataset. It has this job's credentials if both use one catalog.
    pub(crate) async fn follower_as_recorded(
        &self,
        at: DatasetHead<'_>,
    ) -> Result<Option<TableFollower>, Error> {
        let Some(pin) = at.pin() else { return Ok(None) };
        let last = LastCommit::read(at.place, pin).await?;
        let job = self.job.clone().and_then(|mut job| {
            job.iceberg
                .as_mut()
                .filter(|own| own.catalog == last.catalog)?
                .table = last.table;
            job.overrides.clear();
            Some(job)
        });
        Self::new(job.as_ref(), Arc::clone(&self.stores))
            .follower(at)
            .await
    }

    /// Opens the table if its files need the catalog's keys.
    pub(crate) async fn fetch_keys(&self, place: &DatasetLocation) -> Result<(), Error> {
        if self
            .settings(place, None)
            .is_some_and(|config| config.vended_credentials)
        {
            let newest = latest_if_any(place).await?;
            if let Some(follower) = self
                .follower(DatasetHead::new(place, newest.as_ref(), Access::Read))
                .await?
            {
                follower.open().await?;
            }
        }
        Ok(())
    }

    /// Returns the follower of a dataset whose table may not exist yet.
    pub(super) async fn follower_of(
        &self,
        at: DatasetHead<'_>,
        dataset: Uuid,
    ) -> Result<TableFollower, Error> {
        let (place, pin) = (at.place, at.pin());
        let (config, catalog) = if let Some(config) = self.settings(place, pin) {
            let catalog = self
                .catalog
                .get_or_try_init(|| self.connect(&config, place))
                .await?
                .clone();
            (config, catalog)
        } else {
            let mut config = IcebergConfig::default();
            if let Some(pin) = pin {
                let last = LastCommit::read(place, pin).await?;
                (config.catalog, config.table) = (last.catalog, last.table);
            }
            let catalog = self.connect(&config, place).await?;
            (config, catalog)
        };
        if pin.is_none() {
            refuse_uri_delimiters(place, &config)?;
        }
        self.follower_in(at, dataset, (config, catalog), place.layout.iceberg())
    }

    /// Returns the follower of the current-state table that belongs to the table of `log`.
    pub(super) fn follower_of_current(&self, log: &TableFollower) -> Result<TableFollower, Error> {
        let mut config = log.config.clone();
        let beside = |name: String| format!("{}_current", name.trim_end_matches('/'));
        let named = self.names(&log.place, log.pinned.as_ref()).current;
        config.table = named.or_else(|| config.table.map(beside));
        config.location = config.location.map(beside);
        let catalog = self.catalog.get().cloned().unwrap_or(Catalog::None);
        self.follower_in(
            DatasetHead::new(&log.place, None, log.access),
            log.dataset,
            (config, catalog),
            log.place.layout.current(),
        )
    }

    fn follower_in(
        &self,
        at: DatasetHead<'_>,
        dataset: Uuid,
        (config, catalog): (IcebergConfig, Catalog),
        home: StorePath,
    ) -> Result<TableFollower, Error> {
        let (place, pin, access) = (at.place, at.pin(), at.access);
        let io = FileIo::new(Arc::clone(&place.store), Arc::clone(&self.stores));
        let name = config.table.as_deref().unwrap_or_default();
        let entry: Box<dyn CatalogEntry> = match catalog {
            Catalog::None => Box::new(PathEntry::new(
                io.clone(),
                Arc::clone(&place.store),
                home.clone(),
                access == Access::Read,
            )),
            Catalog::Rest(catalog) => {
                Box::new(RestEntry::new(catalog, name, place.store.as_bucket()))
            }
            Catalog::Hive(metastore) => {
                let parsed = name
                    .parse()
                    .map_err(|why| self::config(format!("the table `{name}` {why}")))?;
                Box::new(HiveEntry::new(io.clone(), metastore, parsed))
            }
        };
        // The event time is the last field of a file.
        let event_time_id = pin
            .and_then(|pin| pin.field_ids.last().copied())
            .unwrap_or(0);
        let job = self.job.as_ref();
        Ok(TableFollower {
            place: place.clone(),
            dataset,
            pinned: pin.cloned(),
            packing: at.newest.and_then(|run| run.packing),
            is_original: OnceCell::new(),
            dataset_as_named: job
                .map(|job| job.output.dataset.clone())
                .unwrap_or_default(),
            home,
            access,
            entry,
            lister: FileLister::new(io.clone(), event_time_id),
            event_time_id,
            source_key: at
                .newest
                .and_then(|run| Some(run.schema.source_table.as_ref()?.key.clone())),
            time_paths: at
                .newest
                .iter()
                .flat_map(|run| &run.grouping.event_time)
                .filter_map(|source| match source {
                    EventTimeSource::Column { column, .. } => Some(column.clone()),
                    EventTimeSource::RecordTimestamp => None,
                })
                .collect(),
            io,
            config,
            parquet: job
                .map(|job| job.output.parquet.clone())
                .unwrap_or_default(),
            engine: job.map(|job| job.engine.clone()).unwrap_or_default(),
        })
    }

    /// Returns the job's `[iceberg]` with the dataset's topic in place of the placeholder.
    fn settings(&self, place: &DatasetLocation, pin: Option<&TablePin>) -> Option<IcebergConfig> {
        let job = self.job.as_ref()?;
        let mut config = job.table()?.clone();
        config.table = self.names(place, pin).log;
        if let Some((placeholder, topic)) = placeholder(job).zip(name_in(job, &place.uri())) {
            let fill = |uri: String| uri.replace(placeholder, topic.as_str());
            config.location = config.location.map(fill);
        }
        Some(config)
    }

    fn names(&self, place: &DatasetLocation, pin: Option<&TablePin>) -> TableNames {
        let names = |job| TableNames::of(job, name_in(job, &place.uri()).as_ref(), pin);
        self.job.as_ref().map(names).unwrap_or_default()
    }

    async fn connect(
        &self,
        iceberg: &IcebergConfig,
        place: &DatasetLocation,
    ) -> Result<Catalog, Error> {
        let Some(address) = &iceberg.catalog else {
            return Ok(Catalog::None);
        };
        if !iceberg.has_rest_catalog() {
            let login = &self.stores.config().login;
            return Ok(Catalog::Hive(metastore_at(
                address,
                iceberg.principal.as_deref(),
                login,
                iceberg.timeout,
            )));
        }
        let mut addresses = iceberg
            .oauth
            .iter()
            .map(|oauth| &oauth.token_url)
            .chain([address]);
        let mut tls = None;
        if addresses.any(|address| address.starts_with("https:")) {
            let connector = iceberg.tls.clone().unwrap_or_default().connector().await;
            tls = Some(connector.map_err(|error| config(format!("`[iceberg]`: {error}")))?);
        }
        let direct = broker_client::http_client_builder(tls.as_ref())?.no_proxy();
        let client = loader_iceberg::catalog::http_client(direct, iceberg.proxy.as_deref())?;
        let settings = RestSettings {
            url: address.clone(),
            warehouse: iceberg.warehouse.clone(),
            credentials: match place.store.as_bucket().zip(iceberg.signing_name.clone()) {
                Some((bucket, service)) => Credentials::Signed(
                    bucket
                        .signer(place.layout.root(), service, iceberg.signing_region.clone())
                        .await?,
                ),
                None => credentials(iceberg).await?,
            },
            wants_keys: iceberg.vended_credentials,
            timeout: iceberg.timeout.as_duration(),
        };
        Ok(Catalog::Rest(Arc::new(RestCatalog::new(client, settings))))
    }
}

async fn credentials(iceberg: &IcebergConfig) -> Result<Credentials, Error> {
    let (keys, file, variable) = match &iceberg.oauth {
        Some(oauth) => (
            [
                "iceberg.oauth.client_secret",
                "iceberg.oauth.client_secret_file",
                "iceberg.oauth.client_secret_env",
            ],
            &oauth.client_secret_file,
            &oauth.client_secret_env,
        ),
        None => (
            ["iceberg.token", "iceberg.token_file", "iceberg.token_env"],
            &iceberg.token_file,
            &iceberg.token_env,
        ),
    };
    let source = SecretSource {
        keys,
        value: None,
        file: file.as_deref(),
        variable: variable.as_deref(),
    };
    let secret = source
        .read()
        .await
        .map_err(|error| config(error.to_string()))?;
    let secret = secret.map(|secret| secret.expose().trim().to_owned());
    Ok(match (secret, &iceberg.oauth) {
        (None, _) => Credentials::None,
        (Some(token), None) => Credentials::Token(token),
        (Some(secret), Some(oauth)) => Credentials::Client {
            token_url: oauth.token_url.clone(),
            id: oauth.client_id.clone(),
            secret,
            scope: oauth.scope.clone().unwrap_or_else(|| "catalog".to_owned()),
        },
    })
}

/// Refuses a new table whose paths readers would take for a URI with a query or a fragment. It could not be moved later.
fn refuse_uri_delimiters(place: &DatasetLocation, config: &IcebergConfig) -> Result<(), Error> {
    let root = place.layout.root().as_str();
    let mut paths = config.location.as_deref().into_iter().chain([root]);
    match paths.find(|path| path.contains(['#', '?'])) {
        Some(path) => Err(refused(
            format!("the path {path} has a `#` or a `?`, at which some readers of a table cut it"),
            "choose an `output.dataset` and an `iceberg.location` without them",
        )),
        None => Ok(()),
    }
}
