//! Seeded sequences of lost, late, unreadable, forbidden, expired and rolled-back evidence.
//!
//! After each step, an audit that keeps its state and a fresh one judge the same hours:
//! - an hour is complete only if the dataset has every record of every count that the audit could know;
//! - an hour is missing only if the dataset lacks one of its records;
//! - both agree on an hour, unless a message that the state may have seen is gone and has left no trace;
//! - after the last load, an hour that met no fault is complete.
//!
//! Odd seeds load from a mirror's copy that lags and restarts. Even seeds load from a broker that is restored from
//! backups, and whose topic is recreated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;

use super::sites::{
    Offline, Right, WITH_ACLS, back_up, expire, open_up, recreate, restore, restrict,
};
use super::*;
use crate::harness::{catching, seeds};
use crate::rng::Rng;

const STEPS: usize = 14;
const HOURS: u64 = 6;

#[test]
fn complete_means_loaded_and_the_state_changes_no_verdict() {
    run(seeds(0..1));
}

#[test]
#[ignore = "The audit's evidence is lost, late, unreadable, forbidden or rolled back, for 60 seeds. A complete hour \
            must be loaded, and the audit's state must change no verdict. Run: tests/long evidence [--seeds A..B]"]
fn long_evidence() {
    run(seeds(2..62));
}

fn run(seeds: Range<u64>) {
    let mut totals = Totals::default();
    for seed in seeds {
        let mut world = World::new(seed);
        if let Err(failure) = catching(|| world.live_through(&mut totals)) {
            panic!("seed {seed}: {failure}\nafter\n{}", world.steps.join("\n"));
        }
    }
    eprintln!("{totals:?}");
    assert!(totals.proven > 0 && totals.compared > 0, "{totals:?}");
}

/// The numbers of checks: counts in complete hours, counts of records that the dataset lacks, and hours compared.
#[derive(Debug, Default)]
struct Totals {
    proven: u64,
    refused: u64,
    compared: u64,
}

/// The records of one server, which have the sequences from `first` on. No two records share a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Output {
    hour_ms: i64,
    first: u64,
}

impl Output {
    const fn sequences(self) -> RangeInclusive<u64> {
        self.first..=self.first + 2
    }
}

/// Something that a server sends.
#[derive(Debug, Clone, Copy)]
enum Message {
    /// The first so many records.
    Records(usize),
    Count,
    /// A count with a field of the wrong type.
    InvalidCount,
    /// A count that is cut off.
    TornCount,
}

/// The evidence that a backup holds.
#[derive(Debug, Default)]
struct Backup {
    counted: BTreeSet<Output>,
    /// The hours with later evidence.
    changed: BTreeSet<i64>,
}

struct World {
    rng: Rng,
    live: OurBroker,
    offline: Option<Offline>,
    job: Job,
    steps: Vec<String>,
    late: Vec<(Output, Message)>,
    backup: Option<Backup>,
    /// The counts that the live broker has taken, unless they were rolled back.
    counted: BTreeSet<Output>,
    /// The counts that were there at any audit with the state.
    remembered: BTreeSet<Output>,
    /// The sequences in the dataset.
    loaded: BTreeSet<u64>,
    /// The hours of which evidence was destroyed.
    destroyed: BTreeSet<i64>,
    /// Those of which only the state can know all.
    untraceable: BTreeSet<i64>,
    /// Everything that the servers have produced.
    outputs: Vec<Output>,
    /// The hours with a lost or unreadable message.
    faulty: BTreeSet<i64>,
}

/// Every second hour, because a silent server leaves the next hour unproven too.
fn hour(index: u64) -> i64 {
    *PAST_MS - 2 * HOUR_MS * i64::try_from(index).unwrap()
}

fn all_hours() -> impl Iterator<Item = i64> {
    (0..HOURS).map(hour)
}

impl World {
    fn new(seed: u64) -> Self {
        let live = broker_with(WITH_ACLS);
        let offline = (seed % 2 == 1).then(|| Offline::start(&live));
        let job = offline
            .as_ref()
            .map_or_else(|| job(&live, ""), Offline::job);
        Self {
            rng: Rng(seed),
            live,
            offline,
            job,
            steps: Vec::new(),
            late: Vec::new(),
            backup: None,
            counted: BTreeSet::new(),
            remembered: BTreeSet::new(),
            loaded: BTreeSet::new(),
            destroyed: BTreeSet::new(),
            untraceable: BTreeSet::new(),
            outputs: Vec::new(),
            faulty: BTreeSet::new(),
        }
    }

    fn live_through(&mut self, totals: &mut Totals) {
        for _ in 0..STEPS {
            self.produce();
            self.disturb();
            self.offline.iter().for_each(Offline::settle);
            if self.rng.chance(40) {
                self.load();
            }
            if self.rng.chance(60) {
                self.check(totals);
            }
        }
        self.deliver_late();
        self.offline
            .iter_mut()
            .for_each(|offline| offline.roll(true));
        self.load();
        let verdicts = self.check(totals);
        for hour_ms in all_hours() {
            let is_sound = !self.destroyed.contains(&hour_ms) && !self.faulty.contains(&hour_ms);
            assert!(
                !is_sound || verdicts[&hour_ms] == "complete",
                "{hour_ms}: {verdicts:?}"
            );
        }
    }

    fn produce(&mut self) {
        let output = Output {
            hour_ms: hour(self.rng.below(HOURS)),
            first: 10 * self.steps.len() as u64 + 1,
        };
        self.outputs.push(output);
        let (all, count) = (Message::Records(3), Message::Count);
        let (now, late, is_faulty): (&[Message], &[Message], _) = match self.rng.below(100) {
            0..58 => (&[all, count], &[], false),
            58..66 => (&[all], &[count], false),
            66..74 => (&[count], &[all], false),
            74..80 => (&[], &[all, count], false),
            80..85 => (&[Message::Records(2), count], &[], true),
            85..92 => (&[count], &[], true),
            92..95 => (&[all], &[], true),
            95..99 => (&[Message::InvalidCount], &[], true),
            _ => (&[Message::TornCount], &[], true),
        };
        self.steps
            .push(format!("{output:?}: {now:?} now, {late:?} late"));
        self.faulty.extend(is_faulty.then_some(output.hour_ms));
        self.late
            .extend(late.iter().map(|message| (output, *message)));
        for message in now {
            self.send(output, *message);
        }
    }

    fn send(&mut self, output: Output, message: Message) {
        let name = format!("web{}/1", output.first);
        let server = Server::new(&self.live, &name);
        let mut hours = vec![output.hour_ms];
        let mut count = server.count_of(output.hour_ms, output.sequences());
        match message {
            Message::Records(records) => {
                server.send(output.hour_ms, output.sequences().take(records));
            }
            Message::Count => self.live.produce(COUNTS_TOPIC, 0, &[count.to_string()]),
            Message::InvalidCount => {
                count["count"] = json!("3");
                self.live.produce(COUNTS_TOPIC, 0, &[count.to_string()]);
            }
            Message::TornCount => {
                let torn = count.to_string().chars().take(40).collect();
                self.live.produce(COUNTS_TOPIC, 0, &[torn]);
                hours.extend(all_hours());
                self.faulty.extend(all_hours());
            }
        }
        if !matches!(message, Message::Records(_)) {
            self.counted.insert(output);
        }
        if let Some(backup) = &mut self.backup {
            backup.changed.extend(hours);
        }
    }

    fn deliver_late(&mut self) {
        for (output, message) in std::mem::take(&mut self.late) {
            self.send(output, message);
        }
    }

    fn disturb(&mut self) {
        let step = match (self.rng.below(100), &mut self.offline, &mut self.backup) {
            (0..15, ..) => {
                self.deliver_late();
                "deliver the late messages".to_owned()
            }
            (15..23, ..) => return self.forbid(),
            (23..26, ..) => {
                let topic = self.rng.pick(&self.topics());
                expire(&self.live, topic);
                self.destroyed.extend(all_hours());
                self.untraceable.extend(all_hours());
                format!("expire {topic}")
            }
            (26..50, Some(offline), _) => {
                let is_mirroring = self.rng.chance(50);
                offline.roll(is_mirroring);
                format!("restart the copy; mirroring: {is_mirroring}")
            }
            (26..42, None, Some(backup)) => {
                restore(&mut self.live);
                self.counted.clone_from(&backup.counted);
                self.destroyed.extend(all_hours());
                self.untraceable.append(&mut backup.changed);
                "restore".to_owned()
            }
            (26..50, None, backup) => {
                back_up(&mut self.live);
                *backup = Some(Backup {
                    counted: self.counted.clone(),
                    changed: BTreeSet::new(),
                });
                "back up".to_owned()
            }
            (50..58, None, backup) => {
                *backup = None;
                recreate(&self.live, "t");
                self.destroyed.extend(all_hours());
                let uncounted = self
                    .outputs
                    .iter()
                    .filter(|output| !self.counted.contains(output));
                self.untraceable
                    .extend(uncounted.map(|output| output.hour_ms));
                "recreate".to_owned()
            }
            _ => return,
        };
        self.steps.push(step);
    }

    /// The topics that may be forbidden or expire. Either would stop a mirror of `t`.
    fn topics(&self) -> [&'static str; 2] {
        [
            COUNTS_TOPIC,
            self.offline.as_ref().map_or("t", |_| COUNTS_TOPIC),
        ]
    }

    /// Takes the rights on a topic away for one audit of each kind.
    fn forbid(&mut self) {
        let topic = self.rng.pick(&self.topics());
        // The right to describe is enough for an empty log.
        let has_records = crate::mirror::end_of(&self.live.address, topic, 0) > 0;
        let may_describe = self.rng.chance(50) && has_records && self.destroyed.is_empty();
        self.steps
            .push(format!("forbid {topic}; may describe: {may_describe}"));
        restrict(
            &self.live,
            topic,
            &[Right::Describe][..usize::from(may_describe)],
        );
        for state in ["kept", "fresh"] {
            let verdicts = verdicts(&self.audit(state).expect(2));
            assert!(
                verdicts.values().all(|verdict| verdict != "complete"),
                "{state}: {verdicts:?}"
            );
        }
        open_up(&self.live, topic);
        if topic != COUNTS_TOPIC {
            self.remembered.extend(&self.counted);
        }
    }

    fn load(&mut self) {
        let mut load = self.job.load();
        self.steps.push(format!("load: {}", load.code));
        if load.code == 66 && !self.destroyed.is_empty() {
            load = self.job.load_with(&["--accept-gap"]);
        }
        load.expect(0);
        let files = crate::harness::files_below(self.job.dataset.as_ref());
        if files
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "parquet"))
        {
            let rows = self.job.select("n");
            let rows = rows.as_array().unwrap().iter();
            self.loaded = rows.map(|row| row[0].as_u64().unwrap()).collect();
        }
    }

    /// Audits with a clock that gains 20 minutes a step, so that everything sent so far is past its deadline.
    fn audit(&self, state: &str) -> Loaded {
        drop(fs::remove_dir_all(self.job.dir.path().join("fresh")));
        let time = |ms| jiff::Timestamp::from_millisecond(ms).unwrap().to_string();
        let (from, to) = (time(hour(HOURS - 1)), time(hour(0) + HOUR_MS));
        let mut audit = self.job.command("audit");
        audit.args(["--json", "--from", &from, "--to", &to, "--state"]);
        audit.arg(self.job.dir.path().join(state));
        let clock = format!("+{} minutes", 20 * self.steps.len());
        Loaded::from(at_time(&clock, &audit).output().unwrap())
    }

    /// Checks both audits, and returns the verdicts of the one with the state.
    fn check(&mut self, totals: &mut Totals) -> BTreeMap<i64, String> {
        self.steps.push("audit".to_owned());
        self.remembered.extend(&self.counted);
        let audits = [self.audit("kept"), self.audit("fresh")];
        for (audit, known) in audits.iter().zip([&self.remembered, &self.counted]) {
            assert_eq!(audit.json["problems"], json!([]), "{}", audit.stderr);
            let verdicts = verdicts(audit);
            for hour_ms in all_hours().filter(|hour_ms| verdicts[hour_ms] == "missing") {
                let of_hour = self
                    .outputs
                    .iter()
                    .filter(|output| output.hour_ms == hour_ms);
                let mut sequences = of_hour.flat_map(|output| output.sequences());
                assert!(
                    sequences.any(|n| !self.loaded.contains(&n)),
                    "{hour_ms} is loaded: {:?}",
                    findings(audit)
                );
            }
            for output in known {
                let is_complete = verdicts[&output.hour_ms] == "complete";
                let is_loaded = output.sequences().all(|n| self.loaded.contains(&n));
                assert!(
                    is_loaded || !is_complete,
                    "{output:?} is not loaded: {:?}",
                    findings(audit)
                );
                totals.proven += u64::from(is_complete);
                totals.refused += u64::from(!is_loaded);
            }
        }
        let [kept, fresh] = audits.each_ref().map(verdicts);
        for hour_ms in all_hours().filter(|hour_ms| !self.untraceable.contains(hour_ms)) {
            let found = audits.each_ref().map(findings);
            assert_eq!(kept[&hour_ms], fresh[&hour_ms], "{hour_ms}: {found:?}");
            totals.compared += 1;
        }
        kept
    }
}

fn verdicts(audit: &Loaded) -> BTreeMap<i64, String> {
    let hours = audit.json["topics"][0]["hours"].as_array();
    let verdict = |hour: &Value| {
        let verdict = hour["verdict"].as_str().unwrap().to_owned();
        (hour["from_ms"].as_i64().unwrap(), verdict)
    };
    let hours = hours.unwrap_or_else(|| panic!("{}", audit.stderr));
    hours.iter().map(verdict).collect()
}
