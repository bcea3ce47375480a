//! Reads the source's topics, leaders and settings.

use std::collections::BTreeMap;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, TopicMetadata, TopicSetting};

use broker_client::selection::Selection;

/// Topics per settings request.
const CONFIG_BATCH_SIZE: usize = 200;

/// The topics whose settings are requested.
#[derive(Debug, Clone)]
pub(crate) enum ConfigScope {
    All,
    /// All topics except these.
    AllBut(Vec<TopicName>),
}

/// A snapshot of the source's metadata.
#[derive(Debug)]
pub(crate) struct SourceMetadata {
    /// The id of the cluster that the source's address leads to now.
    pub(crate) cluster_id: Option<String>,
    /// The topics to copy.
    pub(crate) chosen: Vec<TopicMetadata>,
    /// Topics for which the source returned an error. They must not be treated as deleted.
    pub(crate) unclear: Vec<TopicName>,
    /// Names and patterns that match no topic.
    pub(crate) unmet: Vec<String>,
    /// The settings or an error, for each topic whose settings were requested.
    pub(crate) settings: BTreeMap<TopicName, Result<Vec<TopicSetting>, broker_client::Error>>,
}

/// Takes the snapshot, within the client's deadlines.
pub(crate) async fn discover(
    client: &Client,
    selection: &Selection,
    ask: ConfigScope,
) -> broker_client::Result<SourceMetadata> {
    let (mut chosen, mut unclear) = (Vec::new(), Vec::new());
    let topics = client.topics(None).await?;
    let unmet = selection.unmet(&topics);
    for topic in topics {
        match topic.error {
            None if selection.takes(&topic) => chosen.push(topic),
            None | Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {}
            Some(_) => unclear.push(topic.name),
        }
    }
    let asked = chosen.iter().map(|topic| &topic.name);
    let asked: Vec<TopicName> = match ask {
        ConfigScope::All => asked.cloned().collect(),
        ConfigScope::AllBut(known) => asked
            .filter(|name| !known.contains(name))
            .cloned()
            .collect(),
    };
    let mut settings = BTreeMap::new();
    for names in asked.chunks(CONFIG_BATCH_SIZE) {
        match client.settings_of_topics(names).await {
            Ok(described) => settings.extend(described),
            Err(error) => {
                let failed = names.iter().map(|name| (name.clone(), Err(error.clone())));
                settings.extend(failed);
            }
        }
    }
    Ok(SourceMetadata {
        cluster_id: client.cluster().await?.cluster_id,
        chosen,
        unclear,
        unmet,
        settings,
    })
}
