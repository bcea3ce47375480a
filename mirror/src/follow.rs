//! Begins or continues a topic at the target, in the light of what its copy already is.

use std::collections::BTreeMap;

use broker_client::TopicSetting;
use broker_client::protocol::copies::{CopyGap, CopyGaps};
use broker_client::protocol::topic_settings::{
    INHERITED_PREFIX, MIRROR_ACCEPT_GAPS, MIRROR_ACCEPTED_ENDS, MIRROR_GAPS, MIRROR_WRITER,
    mirror_writer,
};

use crate::context::MirrorContext;
use crate::cycles::refuse_circles;
use crate::dyn_target::TargetPartition;
use crate::retention::LongerRetention;
use crate::status::CopyNotes;
use crate::target::{Followed, SourceTopic, TargetError};

/// One request to follow a topic.
pub(crate) struct FollowRequest {
    pub(crate) topic: SourceTopic,
    /// True once the topic is known not to have originated at the target.
    pub(crate) cycle_checked: bool,
    /// True if other mirrors stand by.
    pub(crate) is_elected: bool,
}

impl FollowRequest {
    pub(crate) async fn send(
        self,
        context: &MirrorContext,
    ) -> Result<Followed<TargetPartition>, TargetError> {
        let Self {
            mut topic,
            cycle_checked,
            is_elected,
        } = self;
        let name = topic.name.clone();
        if !cycle_checked {
            let target_id = context.target.cluster_id();
            refuse_circles(&context.client, &target_id, &name, topic.partitions).await?;
        }

        // Once this mirror's retention is in place, its later changes come from the source and are no takeover.
        let before = context.board.notes(&name);
        let takes_over = is_elected
            && before
                .as_ref()
                .is_none_or(|notes| notes.longer_retention.is_some());
        let may_have_gaps =
            context.target.keeps_offsets() && before.is_none_or(|notes| notes.may_have_gaps);
        let mut copy = None;
        if takes_over || may_have_gaps {
            match context.target.settings_of_copy(&name).await {
                Ok(settings) => copy = settings,
                Err(error) if takes_over => return Err(error),
                // Copying does not depend on the gaps, and the next request reads them again.
                Err(error) => {
                    tracing::debug!(topic = %name, %error, "cannot read the gaps of a copy");
                }
            }
        }

        let compared = copy.as_ref().filter(|_| takes_over);
        let longer_retention = compared.and_then(|copy| match &topic.settings {
            Some(wanted) => LongerRetention::find(copy, wanted),
            None if context.follow_log_start => LongerRetention::of_elected_mirror(copy),
            None => None,
        });
        if let Some(wanted) = &mut topic.settings {
            if let Some(longer) = &longer_retention {
                longer.apply_to(wanted);
            }
            if context.target.keeps_offsets() {
                let writer = if is_elected {
                    mirror_writer::ELECTED
                } else {
                    mirror_writer::SINGLE
                };
                wanted.push((MIRROR_WRITER.to_owned(), writer.to_owned()));
            }
        }

        let mut followed = context.target.follow(topic).await?;
        // A target before 0.10.0 lacks this setting, which is not the source's.
        followed
            .left_out
            .retain(|message| !message.starts_with(MIRROR_WRITER));
        condense_inherited(&mut followed.left_out);

        // The fetchers consult the notes, and get the partitions only after this.
        context.board.update_notes(&name, |notes| {
            notes.longer_retention = longer_retention;
            match &copy {
                Some(copy) => note_gaps(notes, copy),
                None => notes.may_have_gaps |= may_have_gaps,
            }
        });
        Ok(followed)
    }
}

/// Replaces the messages of a target before 0.11.0, which refuses each inherited setting, by one.
fn condense_inherited(left_out: &mut Vec<String>) {
    let count = left_out.len();
    left_out.retain(|message| !message.starts_with(INHERITED_PREFIX));
    if left_out.len() < count {
        let message = "the settings that the topic inherits from its brokers (upgrade the target)";
        left_out.push(message.to_owned());
    }
}

fn note_gaps(notes: &mut CopyNotes, copy: &[TopicSetting]) {
    notes.may_have_gaps = TopicSetting::value_in(copy, MIRROR_ACCEPT_GAPS) == Some("true");
    notes.unconfirmed_gaps = unconfirmed_gaps(copy);
}

/// Returns the gaps of a copy that no operator has seen: those that arose later, while gaps stayed accepted.
#[must_use]
pub fn unconfirmed_gaps(copy: &[TopicSetting]) -> Vec<CopyGap> {
    let value = |name| TopicSetting::value_in(copy, name);
    if value(MIRROR_ACCEPT_GAPS) != Some("true") {
        return Vec::new();
    }
    let ends = value(MIRROR_ACCEPTED_ENDS).unwrap_or_default().split(',');
    let ends: BTreeMap<i32, i64> = (0..).zip(ends.flat_map(str::parse)).collect();

    let mut gaps = CopyGaps::from_setting(value(MIRROR_GAPS))
        .as_slice()
        .to_vec();
    gaps.retain(|gap| {
        ends.get(&gap.partition)
            .is_none_or(|end| gap.offsets.start > *end)
    });
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_gaps_after_the_accepted_one_are_unconfirmed() {
        let unconfirmed = |accepts: &str, ends| {
            let copy = [
                (MIRROR_ACCEPT_GAPS, accepts),
                (MIRROR_ACCEPTED_ENDS, ends),
                (MIRROR_GAPS, "0@10..20,1@5..6,0@20..30"),
            ];
            unconfirmed_gaps(&copy.map(|(name, value)| TopicSetting {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                set: true,
            }))
        };
        assert_eq!(unconfirmed("true", "10,5"), [CopyGap::new(0, 20..30)]);
        assert_eq!(unconfirmed("true", "").len(), 3, "0.9.0 has accepted them");
        assert_eq!(unconfirmed("false", ""), []);
    }
}
