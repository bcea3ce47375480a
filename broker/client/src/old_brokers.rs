//! The oldest supported Apache Kafka, and substitutes for the requests that Kafka 2.0 to 2.3 lack.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::alter_configs::{AlterConfigsResource, AlterableConfig};
use broker_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, CreateTopicsRequest, DescribeConfigsRequest,
    FetchRequest, Message,
};

use crate::admin::{TOPIC_RESOURCE, check, only};
use crate::backoff::retry;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// The version of `Fetch` that came with Kafka 2.0.
const FETCH_OF_KAFKA_2: i16 = 8;

/// The first version of `Fetch` with record batches.
const FETCH_WITH_BATCHES: i16 = 4;

/// The version of `Produce` that came with zstd, in Kafka 2.1.
pub(crate) const PRODUCE_WITH_ZSTD: i16 = 7;

impl Client {
    /// Checks that a broker of the cluster is at least as new as Apache Kafka 2.0, or is another product. Cancel safe.
    ///
    /// # Errors
    /// [`Error::BrokerTooOld`]; [`Error::Timeout`] if no broker responds before the deadline.
    pub async fn require_supported_version(&self) -> Result<()> {
        self.has_protocol_of_kafka_2().await.map(drop)
    }

    /// Like [`Self::require_supported_version`]. Returns false for another product with an older protocol.
    #[doc(hidden)]
    pub async fn has_protocol_of_kafka_2(&self) -> Result<bool> {
        let versions = |address: Arc<str>| async move {
            let connection = self
                .inner
                .pool
                .shared(&address, ConnectionPurpose::Control)
                .await?;
            Ok(
                match connection
                    .versions()
                    .choose::<FetchRequest>(&(FETCH_OF_KAFKA_2..=i16::MAX))
                {
                    // Apache Kafka of that age also serves version 0. Azure's Event Hubs serves only 4 to 6.
                    Err(Error::UnsupportedApi {
                        offered: Some((FETCH_WITH_BATCHES.., ..FETCH_OF_KAFKA_2)),
                        ..
                    }) => Ok(false),
                    Err(Error::UnsupportedApi {
                        offered: Some((_, ..FETCH_OF_KAFKA_2)),
                        ..
                    }) => Err(Error::BrokerTooOld { address }),
                    _ => Ok(true),
                },
            )
        };
        retry(&self.policy(), RequestContext::new("ApiVersions"), || {
            self.on_each(versions)
        })
        .await?
    }

    /// Returns the broker setting that stands for −1 in the creation of a topic. Kafka applies it only from 2.4 on.
    /// If it cannot be read, the error has the code `refusal`.
    pub(crate) async fn topic_default<T: std::str::FromStr>(
        &self,
        topic: &TopicName,
        key: &'static str,
        refusal: ErrorCode,
    ) -> Result<T> {
        let describe = || async {
            let cluster = self.cluster().await?;
            let brokers = cluster.brokers.iter();
            let controller = brokers.max_by_key(|it| Some(it.node_id) == cluster.controller);
            let broker = only(controller, "list of brokers")?;
            self.broker_setting(broker, key).await
        };
        let subject = RequestContext::new(DescribeConfigsRequest::NAME);
        let value = retry(&self.policy(), subject, describe).await?;
        let value = value.and_then(|text| text.parse().ok());
        value.ok_or_else(|| Error::Kafka {
            operation: CreateTopicsRequest::NAME,
            code: refusal,
            topic: Some(topic.clone()),
            partition: None,
            message: Some(format!(
                "Kafka before 2.4 does not apply its {key}, and reading that needs DescribeConfigs on the cluster"
            )),
        })
    }

    /// Changes a topic's settings by replacing all of them, because Kafka before 2.3 cannot change single ones.
    pub(crate) async fn replace_topic_config(
        &self,
        topic: &TopicName,
        changes: &[(&str, Option<&str>)],
    ) -> Result<()> {
        let present = self.topic_settings(topic).await?;
        let overrides = present.iter().filter(|setting| setting.set);
        let mut settings: BTreeMap<&str, Option<&str>> = overrides
            .map(|setting| (setting.name.as_str(), setting.value.as_deref()))
            .collect();
        for (name, value) in changes {
            match value {
                Some(_) => settings.insert(name, *value),
                None => settings.remove(name),
            };
        }
        let config = |(name, value): (&&str, &Option<&str>)| AlterableConfig {
            name: ByteString::from(*name),
            value: value.map(ByteString::from),
        };
        let request = |_| AlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: topic.to_byte_string(),
                configs: settings.iter().map(config).collect(),
            }],
            validate_only: false,
        };
        let read = |response: AlterConfigsResponse| {
            let result = only(response.responses.first(), "changed topic")?;
            let message = result.error_message.as_ref();
            check(AlterConfigsRequest::NAME, result.error_code, topic, message)
        };
        self.on_controller(topic, &ANY, request, read).await
    }
}
