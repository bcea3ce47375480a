//! Replays the journal of a group's members, and refuses events that break the rules of ownership.

use std::collections::{BTreeMap, BTreeSet};

/// The state of a group after the events so far.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The members that were told to join, and not yet to leave.
    pub(super) staying: BTreeSet<u64>,
    /// The members that were told to leave, and have not yet left.
    pub(super) leaving: BTreeSet<u64>,
    /// The number of programs that take orders.
    pub(super) ready: usize,
    /// The answer to the last order `describe`.
    pub(super) described: Option<String>,
    /// The number of partitions that staying members had to give up.
    pub(super) revoked: usize,
    /// The number of records that arrived again.
    pub(super) repeated: usize,
    /// The owner of each partition that has one.
    owners: BTreeMap<u64, u64>,
    arrived: BTreeSet<u64>,
}

impl Ledger {
    pub(super) fn apply(&mut self, event: &str) -> Result<(), String> {
        let words: Vec<&str> = event.split_whitespace().collect();
        let numbers: Vec<u64> = words.iter().filter_map(|word| word.parse().ok()).collect();
        match (words.get(1).copied(), &numbers[..]) {
            (Some("ready"), _) => self.ready += 1,
            (Some("described"), _) => self.described = Some(words[2..].join(" ")),
            (Some("assigned"), [member, partitions @ ..]) => {
                for partition in partitions {
                    let before = self.owners.insert(*partition, *member);
                    if let Some(other) = before.filter(|other| other != member) {
                        return Err(format!("member {other} still owns partition {partition}"));
                    }
                }
            }
            (Some("revoked" | "lost"), [member, partitions @ ..]) => {
                let before = self.owners.len();
                self.owners
                    .retain(|partition, owner| owner != member || !partitions.contains(partition));
                if self.staying.contains(member) {
                    self.revoked += before - self.owners.len();
                }
            }
            (Some("read"), [member, partition, record]) => {
                let owner = self.owners.get(partition);
                if owner != Some(member) {
                    return Err(format!("the owner of partition {partition} is {owner:?}"));
                }
                self.repeated += usize::from(!self.arrived.insert(*record));
            }
            (Some("left"), [member]) if self.leaving.contains(member) => {
                self.leaving.remove(member);
                self.owners.retain(|_, owner| owner != member);
            }
            _ => return Err("no member should report this".to_owned()),
        }
        Ok(())
    }

    /// The number of partitions of each staying member.
    pub(super) fn shares(&self) -> Vec<usize> {
        let share = |member| self.owners.values().filter(|one| *one == member).count();
        self.staying.iter().map(share).collect()
    }

    /// Returns true if the staying members own all partitions, in shares that differ by one at most.
    pub(super) fn is_settled(&self, partitions: usize) -> bool {
        let shares = self.shares();
        let even = partitions / shares.len();
        self.leaving.is_empty()
            && shares.iter().sum::<usize>() == partitions
            && shares.iter().all(|share| (even..=even + 1).contains(share))
    }

    /// The first record below `end` that no member has read.
    pub(super) fn first_missing(&self, end: u64) -> Option<u64> {
        (0..end).find(|record| !self.arrived.contains(record))
    }
}

#[test]
fn a_second_owner_a_foreign_read_a_gap_and_an_uneven_share_are_each_seen() {
    let after = |events: &[&str]| {
        let mut ledger = Ledger {
            staying: [1, 2].into(),
            ..Ledger::default()
        };
        ledger.apply("1 assigned 0 1 2 3")?;
        events.iter().try_for_each(|event| ledger.apply(event))?;
        Ok::<_, String>(ledger)
    };
    let refusal = |event| after(&[event]).unwrap_err();
    assert_eq!(refusal("2 assigned 3"), "member 1 still owns partition 3");
    assert_eq!(refusal("2 read 3 0"), "the owner of partition 3 is Some(1)");
    assert_eq!(refusal("2 failed 7"), "no member should report this");
    let gap = after(&["1 read 0 0", "1 read 2 2", "1 read 2 2"]).unwrap();
    assert_eq!((gap.first_missing(3), gap.repeated), (Some(1), 1));
    for (taken, settled) in [("2 assigned 2", false), ("2 assigned 2 3", true)] {
        let ledger = after(&["1 revoked 2 3", taken]).unwrap();
        assert_eq!((ledger.is_settled(4), ledger.revoked), (settled, 2));
    }
    let uneven = after(&["1 revoked 3", "2 assigned 3"]).unwrap();
    assert!(!uneven.is_settled(4));
}
