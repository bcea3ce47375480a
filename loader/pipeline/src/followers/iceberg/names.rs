//! The names that a dataset's tables have in a catalog.

use broker_client::protocol::ids::TopicName;
use loader_dataset::manifest::TablePin;

use crate::job::JobConfig;
use crate::job::placeholders::placeholder;

/// The names of a dataset's table and of its current-state table. Without a catalog they have none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TableNames {
    pub(crate) log: Option<String>,
    /// It is set even if the dataset has no such table.
    pub(crate) current: Option<String>,
}

impl TableNames {
    /// `topic` is the value of the job's placeholder, and `pin` the table of the dataset's newest run.
    pub(crate) fn of(job: &JobConfig, topic: Option<&TopicName>, pin: Option<&TablePin>) -> Self {
        let own = topic.and_then(|topic| job.override_for(topic.as_str()));
        let job = own.unwrap_or(job);
        let fill = |template: &String| match placeholder(job).zip(topic) {
            Some((placeholder, topic)) => template.replace(placeholder, &spelled(topic, pin)),
            None => template.clone(),
        };

        let log = job.table().and_then(|table| table.table.as_ref()).map(fill);
        let stated = job.current.as_ref().and_then(|own| own.table.as_ref());
        let current = stated.map(fill);
        Self {
            current: current.or_else(|| Some(format!("{}_current", log.as_ref()?))),
            log,
        }
    }
}

/// Spells a topic as part of a table's name. Engines that ignore case then find `OrderItem` under that very name.
fn spelled(topic: &TopicName, pin: Option<&TablePin>) -> String {
    // Tables from before release 0.11.0 have the names of Hive tables.
    let escaped = loader_hive::escape(topic.as_str());
    let recorded = pin.and_then(|pin| pin.name.as_ref());
    if !escaped.contains("____") || recorded.is_some_and(|name| name.contains(&escaped)) {
        return escaped;
    }
    let lower = topic.as_str().to_ascii_lowercase();
    lower.replace('.', "__").replace('-', "___")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_table_has_a_readable_name_and_an_old_one_keeps_its_own() {
        let mut old = TablePin::default();
        old.name = Some("db.a____2e____4frder".to_owned());
        for (topic, pin, name) in [
            ("shop.public.order_item", None, "shop__public__order_item"),
            ("shop.dbo.OrderItem", None, "shop__dbo__orderitem"),
            ("eu-1._Log", None, "eu___1___log"),
            ("a.Order", None, "a__order"),
            ("a.Order", Some(&old), "a____2e____4frder"),
        ] {
            assert_eq!(spelled(&topic.parse().unwrap(), pin), name);
        }
    }
}
