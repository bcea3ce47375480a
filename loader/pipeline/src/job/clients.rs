//! The settings of the clients for a job's source, store and Metastore.

use broker_client::{ClientConfig, IsolationLevel};
use loader_dataset::plan::Isolation;
use loader_hive::Metastore;
use loader_store::{Login, StoreConfig};
use loader_store::{Patience, Stores};

use super::JobConfig;
use crate::quantity::{Period, in_bytes};

/// Returns a job's store settings.
#[must_use]
pub fn store_config(job: &JobConfig) -> StoreConfig {
    StoreConfig {
        operation_timeout: job.engine.store_timeout.as_duration(),
        login: job.hadoop.clone(),
        ..StoreConfig::default()
    }
}

/// Returns a job's stores.
pub(crate) fn stores(job: &JobConfig, patience: Patience) -> Stores {
    Stores::new(StoreConfig {
        patience,
        ..store_config(job)
    })
    .with_s3(
        job.s3.clone().unwrap_or_default(),
        job.engine.spill_dir.clone(),
    )
}

/// Returns the settings of the client of a job's source.
#[must_use]
pub fn client_config(job: &JobConfig) -> ClientConfig {
    ClientConfig {
        bootstrap: job.source.brokers.clone(),
        tls: job.source.tls.clone(),
        sasl: job.source.sasl.clone(),
        client_id: format!("logferry-load-{}", job.name),
        request_timeout: job.source.request_timeout.as_duration(),
        retry_deadline: job.source.retry_deadline.as_duration(),
        max_batch_bytes: in_bytes(job.source.max_batch_bytes),
        ..ClientConfig::default()
    }
}

/// Converts the job's isolation level to the client's.
#[must_use]
pub const fn isolation(isolation: Isolation) -> IsolationLevel {
    match isolation {
        Isolation::ReadCommitted => IsolationLevel::ReadCommitted,
        Isolation::ReadUncommitted => IsolationLevel::ReadUncommitted,
    }
}

/// Returns a client for the Metastore of `[hive]`, if the job has one.
pub(crate) fn metastore(job: &JobConfig) -> Option<Metastore> {
    let hive = job.hive.as_ref()?;
    Some(metastore_at(
        &hive.metastore,
        hive.principal.as_deref(),
        &job.hadoop,
        hive.timeout,
    ))
}

pub(crate) fn metastore_at(
    uris: &str,
    principal: Option<&str>,
    login: &Login,
    timeout: Period,
) -> Metastore {
    let user = ["HADOOP_USER_NAME", "USER", "LOGNAME"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok());
    Metastore::new(loader_hive::Settings {
        addresses: loader_hive::addresses(uris).unwrap_or_default(),
        kerberos: principal.map(|principal| loader_hive::Kerberos {
            login: login.clone(),
            principal: principal.to_owned(),
        }),
        user: user.unwrap_or_else(|| "logferry".to_owned()),
        timeout: timeout.as_duration(),
    })
}
