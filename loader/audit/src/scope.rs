//! The subject of an audit: its topics, its clusters in order, its datasets and its settings.

use std::path::PathBuf;

use broker_client::protocol::ids::TopicName;
use broker_client::selection::{Selection, is_pattern};
use broker_client::{ClientConfig, Clock as _, Rename, SystemClock};
use loader_pipeline::job::clients::client_config;
use loader_pipeline::job::{AuditConfig, JobConfig, OWN_TIERS};

use crate::error::Error;
use crate::headers::MarkSources;
use crate::hour::{day_of, hour_of};
use crate::settings::{AuditSettings, Question, oldest_kept_ms};

pub(crate) const PRODUCERS: &str = OWN_TIERS[0];
pub(crate) const SOURCE: &str = OWN_TIERS[1];
pub(crate) const DATASET: &str = OWN_TIERS[2];

/// The subject of an audit.
#[derive(Debug, Clone)]
pub struct Scope {
    pub(crate) name: String,
    pub(crate) config: AuditConfig,
    /// The upstream clusters, then the source.
    pub(crate) clusters: Vec<ClusterScope>,
    pub(crate) selection: Selection,
    /// The topics that must exist.
    pub(crate) named: Vec<TopicName>,
    /// The names and patterns of the topics that are reported; empty for all.
    pub(crate) reported: Vec<String>,
    pub(crate) counts_topic: TopicName,
    pub(crate) job: Option<JobConfig>,
    /// A hash of the selected topics and clusters. After a change, the counts are read again.
    pub(crate) fingerprint: u32,
    /// See [`AuditSettings::directory_asked_ms`].
    directory_asked_ms: Option<i64>,
}

#[derive(Debug, Clone)]
pub(crate) struct ClusterScope {
    pub(crate) name: String,
    pub(crate) client: ClientConfig,
    /// The topics for which it is a tier; `None` for all.
    pub(crate) topics: Option<Selection>,
    /// The rule that turns its names into the source's, which the audit uses.
    pub(crate) rename: Option<Rename>,
    /// True if only the copy of its counts is left. `client` then reaches the source.
    pub(crate) is_lost: bool,
}

impl Scope {
    /// Returns the scope of a job: its topics, from the upstream clusters to its datasets.
    ///
    /// # Errors
    /// [`Error::Usage`] for an invalid name or setting.
    pub fn for_job(job: &JobConfig) -> Result<Self, Error> {
        let config = job.audit.clone().unwrap_or_default();
        let topics = (&*job.source.topics, &*job.source.exclude);
        let scope = Self::new(job.name.clone(), topics, client_config(job), config)?;
        Ok(Self {
            job: Some(job.clone()),
            ..scope
        })
    }

    /// Returns the scope of a topic or a pattern in one cluster, without a dataset.
    ///
    /// # Errors
    /// [`Error::Usage`] for an invalid name or setting.
    pub fn for_topic(
        topic: &str,
        source: ClientConfig,
        config: AuditConfig,
    ) -> Result<Self, Error> {
        Self::new(topic.to_owned(), (&[topic.to_owned()], &[]), source, config)
    }

    /// Limits the reports and the verdict to the topics with these names or patterns. The other topics' counts are still
    /// entered, because all audits of a job share one state.
    #[must_use]
    pub fn reporting_on(self, topics: &[String]) -> Self {
        Self {
            reported: topics.to_vec(),
            ..self
        }
    }

    /// Returns the job's name, or the topic or pattern.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the time range of an hour or a day, which is spelled as for [`hour_of`] or [`day_of`]. If the job groups by
    /// another time than the producers count by, the audits of this scope then also cover the other windows that may
    /// hold records of that directory.
    ///
    /// # Errors
    /// Those of [`hour_of`].
    pub fn select_hour(&mut self, hour: &str) -> Result<Question, Error> {
        let job = self.job.as_ref();
        let grouping = job.map(|job| job.grouping.clone()).unwrap_or_default();
        let range = day_of(hour, &grouping).map_or_else(|| hour_of(hour, &grouping), Ok)?;
        let has_other_time = job
            .is_some_and(|job| job.grouping.keys.iter().any(|key| key.time.is_some()))
            && !MarkSources::of(&self.config, job)
                .event_time
                .is_window_time();
        self.directory_asked_ms = has_other_time.then(|| SystemClock.now_ms());
        Ok(Question {
            from_ms: Some(range.start),
            to_ms: Some(range.end),
            windows: false,
        })
    }

    fn new(
        name: String,
        (topics, exclude): (&[String], &[String]),
        source: ClientConfig,
        config: AuditConfig,
    ) -> Result<Self, Error> {
        let wrong = |problem: String| Error::usage(problem, "see `logferry docs audit`");
        if let Some(problem) = config.problems().into_iter().next() {
            return Err(wrong(problem));
        }
        let select = |topics: &[String], exclude: &[String]| {
            Selection::new(topics, exclude).map_err(|bad| wrong(bad.to_string()))
        };
        let mut named = Vec::new();
        for name in topics.iter().filter(|text| !is_pattern(text)) {
            named.push(TopicName::new(&**name).map_err(|bad| wrong(bad.to_string()))?);
        }
        let selection = select(topics, exclude)?;
        named.retain(|topic| !selection.excludes(topic));
        let (mut clusters, mut choice) = (Vec::new(), vec![config.counts_topic.clone()]);
        choice.extend([topics.join(","), exclude.join(",")]);
        for upstream in &config.upstream {
            choice.extend([upstream.name.clone(), upstream.topics.join(",")]);
            choice.extend(upstream.rename.clone());
            choice.extend(upstream.lost.then(|| "lost".to_owned()));
            let has_topics = !upstream.topics.is_empty();
            clusters.push(ClusterScope {
                name: upstream.name.clone(),
                is_lost: upstream.lost,
                client: match upstream.lost {
                    true => source.clone(),
                    false => ClientConfig {
                        bootstrap: upstream.brokers.clone(),
                        tls: upstream.tls.clone(),
                        sasl: upstream.sasl.clone(),
                        ..source.clone()
                    },
                },
                rename: upstream.rename.as_ref().and_then(|rule| rule.parse().ok()),
                topics: has_topics
                    .then(|| select(&upstream.topics, &[]))
                    .transpose()?,
            });
        }
        clusters.push(ClusterScope {
            name: SOURCE.to_owned(),
            client: source,
            topics: None,
            rename: None,
            is_lost: false,
        });
        let counts_topic = TopicName::new(&*config.counts_topic);
        Ok(Self {
            name,
            counts_topic: counts_topic.map_err(|bad| wrong(bad.to_string()))?,
            config,
            clusters,
            selection,
            named,
            reported: Vec::new(),
            job: None,
            directory_asked_ms: None,
            fingerprint: checksum(&choice),
        })
    }

    /// Returns the directory of the state: the configured one, or one in the user's state directory that belongs to
    /// this name and source.
    pub(crate) fn state_directory(&self) -> Result<PathBuf, Error> {
        if let Some(directory) = &self.config.state {
            return Ok(directory.clone());
        }
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let home = || Some(PathBuf::from(variable("HOME")?).join(".local/state"));
        let base = variable("XDG_STATE_HOME").map(PathBuf::from).or_else(home);
        let base = base.ok_or_else(|| {
            let problem = "the audit has no directory for its state, because HOME is not set";
            Error::usage(problem.to_owned(), "set `audit.state` or --state")
        })?;
        let mut identity = vec![self.name.clone()];
        identity.extend(self.job.iter().map(|job| job.output.dataset.clone()));
        let source = self.clusters.last().into_iter();
        identity.extend(source.flat_map(|source| source.client.bootstrap.clone()));
        let plain = self.name.chars().filter(char::is_ascii_alphanumeric);
        let name: String = plain.take(64).collect();
        Ok(base.join(format!("logferry/audit/{name}-{:08x}", checksum(&identity))))
    }

    /// Returns true if the audit covers this topic. A pattern never selects the counts or their copies.
    pub(crate) fn takes(&self, topic: &TopicName) -> bool {
        let mut names = self
            .clusters
            .iter()
            .filter_map(|cluster| cluster.local_name(topic));
        self.selection.takes_name(topic)
            && (!names.any(|name| name == self.counts_topic) || self.named.contains(topic))
    }

    /// Returns the settings for a pass that begins at `now_ms`.
    pub(crate) fn settings(&self, now_ms: i64) -> AuditSettings {
        let config = &self.config;
        AuditSettings {
            window_ms: config.window.as_ms(),
            grace_ms: config.grace.as_ms(),
            silence_ms: config.silence.as_ms(),
            allow_unmarked: config.allow_unmarked,
            since_ms: oldest_kept_ms(now_ms, config.keep.as_ms()),
            now_ms,
            fields: MarkSources::of(config, self.job.as_ref()),
            directory_asked_ms: self.directory_asked_ms,
            max_delay_ms: config.max_delay.map(|delay| delay.as_ms()),
        }
    }

    /// Returns a hash of the settings on which a ledger's content depends.
    pub(crate) fn ledger_fingerprint(&self) -> u32 {
        let config = &self.config;
        let fields = [
            &config.server_field,
            &config.sequence_field,
            &config.time_field,
        ];
        let mut settings = fields
            .map(|field| field.clone().unwrap_or_default())
            .to_vec();
        settings.extend([config.window, config.keep].map(|period| period.as_ms().to_string()));
        checksum(&settings)
    }
}

impl ClusterScope {
    pub(crate) fn takes(&self, topic: &TopicName) -> bool {
        self.topics.as_ref().is_none_or(|own| own.takes_name(topic))
            && self.local_name(topic).is_some()
    }

    /// Returns the name that a topic of the source has in this cluster, if it can come from here.
    pub(crate) fn local_name(&self, topic: &TopicName) -> Option<TopicName> {
        self.rename
            .as_ref()
            .map_or_else(|| Some(topic.clone()), |rename| rename.revert(topic))
    }

    /// Returns the name by which the audit knows a topic that `client` lists, if it reads that topic.
    pub(crate) fn listed_name(&self, local: &TopicName, scope: &Scope) -> Option<TopicName> {
        if self.is_lost {
            return self
                .local_name(local)
                .filter(|name| *name == scope.counts_topic);
        }
        if *local == scope.counts_topic {
            return Some(local.clone());
        }
        self.audited_name(local, scope)
    }

    /// Returns the name that a topic of this cluster has in the source, if the audit covers it.
    pub(crate) fn audited_name(&self, local: &TopicName, scope: &Scope) -> Option<TopicName> {
        let name = self
            .rename
            .as_ref()
            .map_or_else(|| Ok(local.clone()), |rename| rename.apply(local));
        name.ok()
            .filter(|name| scope.takes(name) && self.takes(name))
    }
}

fn checksum(texts: &[String]) -> u32 {
    crc32c::crc32c(texts.join("\n").as_bytes())
}
