//! The producers' notes, and their comparison with the records that a reader sees.
//!
//! A producer appends each note to its file by one system call, so a kill cannot lose it.
//!
//! | note | written |
//! |---|---|
//! | `begin NUMBER RECORDS` | before the first record. The values are `NAME NUMBER INDEX`, and the group's offset is `NUMBER`. |
//! | `committing NUMBER` | before the call that commits |
//! | `committed NUMBER`, `aborted NUMBER` | after the call has succeeded |
//! | `offset OFFSET` | between transactions, with the group's stable offset or -1 |
//! | `error NAME` | before a process ends because its client has failed |

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};

/// The end of a transaction, as far as its producer knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The producer died or failed before it asked for a commit.
    Abandoned,
    Aborted,
    /// The producer asked for a commit and got no confirmation.
    Unknown,
    Committed,
}

/// A record that a `read_committed` reader has seen.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    partition: i32,
    offset: i64,
    producer: String,
    number: usize,
    index: usize,
}

impl Record {
    /// Parses `PARTITION OFFSET VALUE`.
    pub(super) fn parse(line: &str) -> Result<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let [partition, offset, producer, number, index] = words[..] else {
            bail!("{line:?} is no record");
        };
        Ok(Self {
            partition: partition.parse()?,
            offset: offset.parse()?,
            producer: producer.to_owned(),
            number: number.parse()?,
            index: index.parse()?,
        })
    }
}

/// The number of times that each thing happened.
pub(super) type Counts = BTreeMap<String, usize>;

/// The notes of one producer, over all its processes.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The outcome and the number of records of each transaction, by its number.
    pub(super) transactions: Vec<(Outcome, usize)>,
    /// Each offset that the group had, with the number of transactions before it.
    pub(super) offsets: Vec<(usize, i64)>,
    pub(super) errors: Vec<String>,
}

impl Ledger {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut ledger = Self::default();
        // A running producer may be in the middle of the last line.
        let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
        for line in whole.lines() {
            ledger.add(line).with_context(|| format!("note {line:?}"))?;
        }
        Ok(ledger)
    }

    fn add(&mut self, line: &str) -> Result<()> {
        let begun = self.transactions.len();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["begin", number, records] => {
                ensure!(number == begun.to_string(), "{begun} is next");
                self.transactions
                    .push((Outcome::Abandoned, records.parse()?));
            }
            ["committing", _] => self.end(Outcome::Unknown)?,
            ["committed", _] => self.end(Outcome::Committed)?,
            ["aborted", _] => self.end(Outcome::Aborted)?,
            ["offset", offset] => self.offsets.push((begun, offset.parse()?)),
            ["error", name] => self.errors.push(name.to_owned()),
            _ => bail!("no such note"),
        }
        Ok(())
    }

    fn end(&mut self, outcome: Outcome) -> Result<()> {
        self.transactions.last_mut().context("none has begun")?.0 = outcome;
        Ok(())
    }

    /// Returns true if a transaction from `number` on is committed.
    pub(super) fn has_commit_from(&self, number: usize) -> bool {
        let mut later = self.transactions.iter().skip(number);
        later.any(|(outcome, _)| *outcome == Outcome::Committed)
    }

    /// Checks the records of producer `name` among `seen`, which is sorted, and its group's offsets.
    pub(super) fn check(&self, name: &str, seen: &[Record], counts: &mut Counts) -> Result<()> {
        let mut found = vec![Vec::new(); self.transactions.len()];
        let mut previous = None;
        for record in seen.iter().filter(|record| record.producer == name) {
            let indexes = found.get_mut(record.number);
            let indexes = indexes.with_context(|| format!("{record:?} was never written"))?;
            indexes.push(record.index);
            let place = Some((record.partition, record.number, record.index));
            ensure!(previous < place, "{record:?} is doubled or out of order");
            previous = place;
        }
        let mut count = |what: String| *counts.entry(what).or_default() += 1;
        for (number, (indexes, (outcome, records))) in
            found.iter_mut().zip(&self.transactions).enumerate()
        {
            indexes.sort_unstable();
            let (all, none) = (indexes.iter().copied().eq(0..*records), indexes.is_empty());
            let fine = match outcome {
                Outcome::Committed => all,
                Outcome::Unknown => all || none,
                Outcome::Aborted | Outcome::Abandoned => none,
            };
            ensure!(
                fine,
                "transaction {number} of {name} is {outcome:?}, and the reader sees {indexes:?} of {records} records"
            );
            count(format!(
                "{outcome:?} and {}",
                if all { "seen" } else { "unseen" }
            ));
        }
        for (before, offset) in &self.offsets {
            let last = found[..*before].iter().rposition(|it| !it.is_empty());
            ensure!(
                usize::try_from(*offset).ok() == last,
                "group {name} has offset {offset} after {before} transactions, of which the last visible is {last:?}"
            );
            count("offsets checked".to_owned());
        }
        for error in &self.errors {
            count(format!("error {error}"));
        }
        Ok(())
    }
}

#[test]
fn broken_transactions_and_wrong_offsets_are_noticed() {
    let notes = "offset -1\nbegin 0 2\ncommitting 0\ncommitted 0\nbegin 1 2\naborted 1\noffset 0\n\
                 begin 2 2\nbegin 3 2\ncommitting 3\n";
    let check = |records: &[(usize, usize)], offset: i64| {
        let record = |(at, (number, index)): (usize, &(usize, usize))| {
            Record::parse(&format!("0 {at} p {number} {index}")).unwrap()
        };
        let seen: Vec<Record> = records.iter().enumerate().map(record).collect();
        let ledger = Ledger::parse(&format!("{notes}offset {offset}\n")).unwrap();
        ledger.check("p", &seen, &mut Counts::new())
    };
    check(&[(0, 0), (0, 1)], 0).unwrap();
    check(&[(0, 0), (0, 1), (3, 0), (3, 1)], 3).unwrap();
    for (records, offset, says) in [
        (&[(0, 0)][..], 0, "is Committed"),
        (&[(0, 0), (0, 1), (0, 1)], 0, "doubled"),
        (&[(0, 1), (0, 0)], 0, "out of order"),
        (&[(0, 0), (0, 1), (1, 0), (1, 1)], 0, "is Aborted"),
        (&[(0, 0), (0, 1), (2, 0), (2, 1)], 2, "is Abandoned"),
        (&[(0, 0), (0, 1), (3, 1)], 3, "is Unknown"),
        (&[(0, 0), (0, 1), (4, 0)], 0, "never written"),
        (&[(0, 0), (0, 1)], 3, "has offset 3"),
        (&[(0, 0), (0, 1), (3, 0), (3, 1)], 0, "has offset 0"),
    ] {
        let said = check(records, offset).unwrap_err().to_string();
        assert!(said.contains(says), "{says}: {said}");
    }
}
