//! The file with the windows of a topic's settled hours. Most passes neither read nor write it.

use std::collections::BTreeMap;

use broker_client::protocol::ids::TopicName;
use serde_bytes::ByteBuf;

use crate::error::Error;
use crate::ledger::{HourWindows, Ledger, SettledHours};
use crate::settings::AuditSettings;
use crate::state::{StateDirectory, StateFile};

/// The encoded windows of each hour, by its start and their checksum.
type StoredHours = BTreeMap<(i64, u32), ByteBuf>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct HourArchive<'a> {
    pub(crate) state: &'a StateDirectory,
    pub(crate) topic: &'a TopicName,
}

impl HourArchive<'_> {
    const fn file(&self) -> StateFile<'_> {
        StateFile::Hours(self.topic)
    }

    /// Moves the hours that have settled out of the ledger.
    pub(crate) fn settle(self, ledger: &mut Ledger, settings: &AuditSettings) -> Result<(), Error> {
        let mut new = StoredHours::new();
        ledger.settle(settings, |start, windows| {
            let bytes = self.state.encode(self.file(), windows)?;
            let crc = crc32c::crc32c(&bytes);
            new.insert((start, crc), bytes.into());
            Ok(crc)
        })?;
        if ledger.settled.is_unused() {
            return self.state.remove(self.file());
        }
        if new.is_empty() {
            return Ok(());
        }
        let written = self.add(&new, &ledger.settled);
        if written.is_err() {
            for key in new.keys() {
                self.restore(ledger, &new, *key)?;
            }
        }
        written
    }

    /// Writes the `new` hours together with the stored ones that are still needed.
    fn add(self, new: &StoredHours, settled: &SettledHours) -> Result<(), Error> {
        let stored: StoredHours = self.state.read(self.file())?;
        let needed = stored.iter().filter(|(key, _)| settled.needs(**key));
        let all: BTreeMap<_, _> = needed.chain(new).collect();
        match settled
            .hours
            .iter()
            .all(|(start, hour)| all.contains_key(&(*start, hour.crc)))
        {
            true => self.state.write(self.file(), &all),
            false => Err(self.discard_ledger()),
        }
    }

    /// Reopens all settled hours if a record or a count is about to enter one of them.
    #[inline]
    pub(crate) fn reopen_at(self, ledger: &mut Ledger, time_ms: i64) -> Result<(), Error> {
        match ledger.settled.contains(time_ms) {
            true => self.reopen(ledger, &|_| true),
            false => Ok(()),
        }
    }

    /// Gives the selected hours their windows back.
    pub(crate) fn reopen(
        self,
        ledger: &mut Ledger,
        selects: &dyn Fn(i64) -> bool,
    ) -> Result<(), Error> {
        let hours = ledger.settled.hours.iter();
        let selected: Vec<_> = hours
            .map(|(start, hour)| (*start, hour.crc))
            .filter(|(start, _)| selects(*start))
            .collect();
        if selected.is_empty() {
            return Ok(());
        }
        let stored: StoredHours = self.state.read(self.file())?;
        selected
            .into_iter()
            .try_for_each(|key| self.restore(ledger, &stored, key))
    }

    fn restore(
        self,
        ledger: &mut Ledger,
        stored: &StoredHours,
        (start, crc): (i64, u32),
    ) -> Result<(), Error> {
        let bytes = stored.get(&(start, crc));
        let Some(windows) = bytes.and_then(|bytes| postcard::from_bytes::<HourWindows>(bytes).ok())
        else {
            return Err(self.discard_ledger());
        };
        ledger.reopen(start, windows);
        Ok(())
    }

    /// Deletes the stored ledger, whose hours are lost, so that the next pass rebuilds it.
    fn discard_ledger(self) -> Error {
        let topic = self.topic.to_string();
        let removed = self.state.remove(StateFile::Ledger(self.topic));
        removed.err().unwrap_or(Error::Stale { topic })
    }
}
