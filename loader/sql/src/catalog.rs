//! Finds the table that a name stands for: a file, a job, one dataset of a job, or a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_client::selection::{Selection, is_pattern, similar_topics};
use loader_dataset::commit::latest::latest_number;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error as LoadError, Exit};
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::job::{JobConfig, OutputConfig, RecordFormat};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{self, Target};
use loader_pipeline::tail::{self, Tail};
use loader_rows::columns::REST;
use loader_rows::decode::ValueFormat;

use crate::error::{Error, Retry, nearest, quoted};
use crate::observer::Omissions;
use crate::settings::Settings;
use crate::statement::Mentions;
use crate::table::{Archive, Table, TableOptions};
use crate::{now_ms, statement};

/// Follows the name of a dataset in that of its current-state table.
const CURRENT: &str = "_current";
/// The number of times that a read starts, if a dataset changes under it.
const MAX_ATTEMPTS: u32 = 9;
/// The wait before the second attempt. It doubles, because a prune goes on removing the runs that a read starts with.
const FIRST_BACKOFF: Duration = Duration::from_millis(25);

/// Repeats `read`, which opens its tables, while it fails because a dataset has changed since.
pub(crate) async fn with_reopening<T, Read>(read: impl Fn() -> Read) -> Result<T, Error>
where
    Read: Future<Output = Result<T, Error>>,
{
    for retry in 0..MAX_ATTEMPTS - 1 {
        match read().await {
            Err(error) if error.retry == Some(Retry::Reopen) => {
                tokio::time::sleep(FIRST_BACKOFF * (1 << retry)).await;
            }
            outcome => return outcome,
        }
    }
    read().await
}

/// The tables of one statement. It connects to a cluster or a store when it first needs it.
#[derive(Debug, Clone)]
pub(crate) struct Catalog {
    topics: Session,
    format: Option<RecordFormat>,
    jobs: Vec<Session>,
    files: BTreeMap<String, PathBuf>,
    max_file_bytes: usize,
    reads_tails: bool,
    pub(crate) options: TableOptions,
    pub(crate) omissions: Arc<Omissions>,
}

impl Catalog {
    pub(crate) fn new(settings: &Settings, mentions: Arc<Mentions>) -> Self {
        let output = OutputConfig::new(String::new());
        let mut of_topics = JobConfig::new("sql".to_owned(), settings.source.clone(), output);
        of_topics.records = settings.records.clone();
        Self {
            topics: tail::session(&of_topics),
            format: settings.format,
            jobs: settings.jobs.iter().map(tail::session).collect(),
            reads_tails: settings.reads_tails,
            files: settings.files.clone(),
            max_file_bytes: usize::try_from(settings.memory.as_u64()).unwrap_or(usize::MAX)
                / settings.files.len().max(1),
            options: TableOptions {
                mentions,
                time_zone: settings.time_zone.clone(),
                shows_tombstones: settings.shows_tombstones,
                keeps_nanoseconds: settings.keeps_nanoseconds,
            },
            omissions: Omissions::new(&settings.observer),
        }
    }

    /// Returns the client of the cluster whose topics are tables.
    pub(crate) async fn client(&self) -> Result<Client, Error> {
        Ok(self.topics.client().await?)
    }

    /// Returns each table's name and kind, topics last.
    pub(crate) async fn tables(&self) -> Result<Vec<(String, &'static str)>, Error> {
        let mut tables = Vec::from_iter(self.files.keys().map(|name| (name.clone(), "file")));
        for session in &self.jobs {
            let datasets = self.datasets(session).await?;
            for (name, _) in datasets {
                let current = session
                    .job()
                    .current
                    .as_ref()
                    .map(|_| (format!("{name}{CURRENT}"), "current"));
                tables.extend([(name, "job")].into_iter().chain(current));
            }
        }
        if self.reads_tails {
            let client = self.client().await?;
            client
                .warn_of_hidden(Listing::Topics, &["*".to_owned()])
                .await?;
            let topics = client
                .topics(None)
                .await?
                .into_iter()
                .filter(|topic| !topic.internal);
            let mut names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
            names.retain(|name| !tables.iter().any(|(job, _)| job == name));
            names.sort();
            tables.extend(names.into_iter().map(|name| (name, "topic")));
        }
        Ok(tables)
    }

    /// Opens a table as it is now.
    pub(crate) async fn open(&self, name: &str) -> Result<Table, Error> {
        let Some(topic) = statement::argument_of_newest(name) else {
            return self.open_whole(name).await;
        };
        if is_pattern(topic) {
            return Err(Error::refused(
                "newest() takes one topic, not a pattern",
                "call it for each topic, and combine them with `union all`",
            ));
        }
        let mut table = self.open_whole(topic).await?;
        if !table.is_topic() {
            return Err(Error::refused(
                format!("newest() takes a topic, and {topic} is a job or a file"),
                "leave out --job, or use `select distinct on (COLUMN) * … order by COLUMN, _timestamp desc, _offset desc`",
            ));
        }
        table.name = name.to_owned();
        table.is_newest_only = true;
        Ok(table)
    }

    async fn open_whole(&self, name: &str) -> Result<Table, Error> {
        if let Some(path) = self.files.get(name) {
            return Table::of_file(
                name,
                (path, self.max_file_bytes),
                &self.options,
                &self.omissions,
            );
        }
        for session in self
            .jobs
            .iter()
            .filter(|session| name.starts_with(&session.job().name))
        {
            if let Some(log) = name
                .strip_suffix(CURRENT)
                .filter(|_| session.job().current.is_some())
            {
                let stored = Self {
                    reads_tails: false,
                    ..self.clone()
                }
                .datasets(session)
                .await?;
                if let Some((_, target)) = stored.iter().find(|(found, _)| found == log) {
                    let dataset = OpenDataset::open(session, &target.location).await?;
                    let archive = Box::pin(Archive::open_current(
                        name,
                        &dataset,
                        &self.options.mentions,
                        &self.omissions,
                    ))
                    .await?;
                    return Table::new(name, Some(archive), None, &self.options, &self.omissions);
                }
            }
            let mut datasets = self.datasets(session).await?.into_iter();
            if let Some((_, target)) = datasets.find(|(found, _)| found == name) {
                return self.open_dataset(name, session, &target).await;
            }
        }
        let topics = self.topics_called(name).await?;
        if !topics.is_empty() {
            match Tail::of_topics(&self.topics, name, &topics, self.format, now_ms()).await {
                Err(LoadError::UnknownTopics { .. }) => {}
                Err(error @ LoadError::Refused { .. }) => {
                    let remedy = "check --format and --registry, or describe the records in a job file for --job";
                    return Err(Error::from(error).with_remedy(remedy));
                }
                tail => {
                    if let Some(hint) = self.dataset_hint(name) {
                        tracing::warn!("{hint}");
                    }
                    return self.open_topic(name, tail?);
                }
            }
        }
        let tables = self.tables().await?;
        let names = tables.iter().map(|(name, _)| name.as_str());
        let remedy = match nearest(name, names.clone()) {
            _ if is_pattern(name) => match similar_topics(name, names)[..] {
                [] => "`show tables` lists the topics that you may see".to_owned(),
                ref similar => format!("similar topics are {}", similar.join(", ")),
            },
            Some(nearest) => format!("did you mean {}?", quoted(nearest)),
            None if let Some(hint) = self.dataset_hint(name) => hint,
            None => "a table is a topic, a job in --job, or a file in --table NAME=FILE; `show tables` lists them".to_owned(),
        };
        Err(Error::refused(format!("no such table: {name}"), remedy))
    }

    /// Returns the topic of this name, whether it exists or not, or the topics that match it as a pattern.
    async fn topics_called(&self, name: &str) -> Result<Vec<TopicName>, Error> {
        if !self.reads_tails {
            return Ok(Vec::new());
        }
        if !is_pattern(name) {
            return Ok(name.parse().into_iter().collect());
        }

        let selection = Selection::new(&[name.to_owned()], &[]).map_err(|error| {
            Error::refused(error.to_string(), "in a pattern, * stands for any text")
        })?;
        let all = self.client().await?.topics(None).await?;
        let matching = all.into_iter().filter(|topic| selection.takes(topic));
        let names: BTreeSet<_> = matching.map(|topic| topic.name).collect();
        Ok(names.into_iter().collect())
    }

    /// Names the table of a job that loads this topic, which a query of the topic may have meant.
    fn dataset_hint(&self, topic: &str) -> Option<String> {
        let mut jobs = self.jobs.iter().map(Session::job);
        let job = jobs.find(|job| job.source.topics.iter().any(|own| own.as_str() == topic))?;
        let table = match placeholder(job) {
            Some(_) => format!("{}.{topic}", job.name),
            None => job.name.clone(),
        };
        Some(format!(
            "{} is the topic alone; the job's dataset is the table {}",
            quoted(topic),
            quoted(&table)
        ))
    }

    /// Returns a job's datasets by their tables' names: `JOB`, or `JOB.TOPIC` if each topic has its own.
    async fn datasets(&self, session: &Session) -> Result<Vec<(String, Target)>, Error> {
        let job = session.job();
        let Some(placeholder) = placeholder(job) else {
            let targets = match self.reads_tails {
                true => targets::at_source(session).await?.found,
                false => Vec::new(),
            };
            let topics = targets
                .into_iter()
                .flat_map(|target| target.topics)
                .collect();
            let location = job.output.dataset.clone();
            return Ok(vec![(job.name.clone(), Target { location, topics })]);
        };
        let targets = match self.reads_tails {
            true => targets::at_source(session).await?.found,
            false => targets::in_store(session).await?,
        };
        let named = |target: Target| {
            let value = broker_client::selection::placeholder_value(
                &job.output.dataset,
                placeholder,
                &target.location,
            );
            Some((format!("{}.{}", job.name, value?), target.clone()))
        };
        Ok(targets.into_iter().filter_map(named).collect())
    }

    async fn open_dataset(
        &self,
        name: &str,
        session: &Session,
        target: &Target,
    ) -> Result<Table, Error> {
        let dataset = OpenDataset::open(session, &target.location).await?;
        let archive = Box::pin(Archive::open(
            name,
            &dataset,
            &self.options.mentions,
            &self.omissions,
        ))
        .await?;
        let newest = archive.newest.as_ref();
        if newest.is_none() {
            let problem = format!("{name}: no run is published at {}", target.location);
            if !self.reads_tails {
                return Err(Error::refused(
                    problem,
                    "check `output.dataset`, or leave out --no-tail",
                ));
            }
            self.omissions.observer.warn(&format!(
                "{problem}, so the table has only the records in the topics"
            ));
        }
        if !self.reads_tails {
            return Table::new(name, Some(archive), None, &self.options, &self.omissions);
        }
        let tail = match Tail::of_dataset(session, target, newest, now_ms()).await {
            // A load may have taken the missing offsets since the manifests were read.
            Err(error)
                if error.exit() == Exit::OffsetsGone
                    && latest_number(&dataset.place).await? != newest.map(|run| run.number) =>
            {
                return Err(Error::from(error).with_retry(Retry::Reopen));
            }
            Err(error) if error.exit() == Exit::Unavailable && newest.is_some() => {
                let error = Error::from(error);
                let advice = error
                    .remedy()
                    .into_iter()
                    .chain(["--no-tail reads the dataset alone"]);
                let remedy = Vec::from_iter(advice).join("; ");
                return Err(error.with_remedy(remedy));
            }
            tail => tail?,
        };
        let planned = &tail.plan().partitions;
        let continued: BTreeSet<_> = planned.iter().filter_map(|p| p.previous_key()).collect();
        let states = newest.iter().flat_map(|run| &run.partitions);
        for state in states.filter(|state| !continued.contains(&state.key)) {
            self.omissions.add(
                name,
                "partitions that this job does not read, whose tails are left out",
                1,
                || {
                    format!(
                        "for example {} of cluster `{}`",
                        state.key, state.key.cluster_id
                    )
                },
            );
        }
        Table::new(
            name,
            Some(archive),
            Some(tail),
            &self.options,
            &self.omissions,
        )
    }

    fn open_topic(&self, name: &str, tail: Tail) -> Result<Table, Error> {
        let plan = tail.plan();
        let note = match plan.format {
            _ if plan.schema.columns.is_empty() => {
                Some(format!("has no fields yet; later ones are in `{REST}`"))
            }
            ValueFormat::Raw if self.format.is_none() => Some(
                "is neither JSON nor text, so `value` holds its bytes; Avro and Protobuf need --registry or --schema"
                    .to_owned(),
            ),
            _ => None,
        };
        if let Some(note) = note {
            self.omissions.observer.warn(&format!("{name} {note}"));
        }
        Table::new(name, None, Some(tail), &self.options, &self.omissions)
    }
}
