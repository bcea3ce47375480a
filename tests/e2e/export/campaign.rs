//! Kills and pauses commands at random points, while others load, erase, rewind and prune.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::Signal;
use test_support::{probe, wait_until};

use super::{REPLACING, STEP, Site, UNDOING};
use crate::harness::{Loaded, pause, seeds, spawn, wait};
use crate::rng::Rng;

const FAULTS: usize = 100;
const PATIENCE: Duration = Duration::from_secs(120);

struct Campaign {
    site: Site,
    rng: Rng,
    /// The events that were produced after their hour was complete.
    late: BTreeSet<i64>,
    erased: BTreeSet<i64>,
    sleepers: Vec<Child>,
    kills: usize,
    pauses: usize,
}

impl Campaign {
    /// Runs a command that is killed or paused at one of these points, or killed at any time. Returns true if it has succeeded.
    fn disturb(&mut self, mut command: Command, points: &[&str]) -> bool {
        let point = points[usize::try_from(self.rng.below(points.len() as u64)).unwrap()];
        let fault = self.rng.below(3);
        if fault > 0 {
            let action = if fault == 1 { "kill" } else { "stop" };
            command.env("FAILPOINTS", format!("{point}=1*return({action})"));
        }

        let mut child = spawn(command);
        if fault == 0 {
            pause(Duration::from_millis(self.rng.below(80)));
            child.kill().unwrap();
        }
        wait_until(PATIENCE, || {
            matches!(probe::state(child.id()), Some('T' | 'Z'))
        })
        .unwrap();
        if probe::state(child.id()) == Some('T') {
            self.site.job.expire_leases();
            self.sleepers.push(child);
            self.pauses += 1;
            return false;
        }

        let status = wait(child, PATIENCE).status;
        self.kills += usize::from(status.signal().is_some());
        status.success()
    }

    fn wake_sleepers(&mut self) {
        for sleeper in self.sleepers.drain(..) {
            test_support::process::send(sleeper.id(), Signal::CONT).unwrap();
            let woken = Loaded::from(wait(sleeper, PATIENCE));
            assert!([0, 75, 76].contains(&woken.code), "{}", woken.stderr);
        }
    }

    fn produce(&mut self) {
        let hour = self.site.hour;
        let records = self.site.add(&[hour, hour, hour, hour + 1]);
        self.site.broker.add(&records[..1]);
        if hour > 0 && self.rng.chance(30) {
            self.late.insert(self.site.next_id);
            self.site
                .add(&[self.rng.below(hour.unsigned_abs()).cast_signed()]);
        }
    }

    /// The event is an old one, which a rewind by a few runs does not load again.
    fn erase(&mut self) {
        let id = self
            .rng
            .below(self.site.next_id.unsigned_abs() / 2)
            .cast_signed();
        let erasure = self.site.erasure(id);
        if !self.disturb(erasure, REPLACING) {
            self.site.erase(id).expect(0);
        }
        self.erased.insert(id);
    }

    fn round(&mut self) {
        self.produce();
        self.site.hour += 1 + self.rng.below(3).cast_signed();
        self.disturb(self.site.command("load", &["--create"]), STEP);

        let newest = self.site.run("status", &[]).json["newest_run"]
            .as_u64()
            .unwrap_or(0);
        let target = newest.saturating_sub(1 + self.rng.below(3));
        match self.rng.below(6) {
            _ if newest < 12 => {}
            0 => self.erase(),
            1 => drop(self.disturb(
                self.site.command("rewind", &[&format!("--to={target}")]),
                UNDOING,
            )),
            2 => drop(
                self.disturb(
                    self.site
                        .command("export", &[&format!("--back-to={target}")]),
                    UNDOING,
                ),
            ),
            3 => drop(self.disturb(
                self.site.command("prune", &["--keep-runs=2"]),
                &["export.guarded", "export.floor"],
            )),
            _ => drop(self.disturb(self.site.command("export", &[]), STEP)),
        }
        if self.rng.chance(40) {
            self.wake_sleepers();
        }
    }

    fn check_marked_hours(&self, what: &str) {
        let site = &self.site;
        for hour in (0..site.hour).filter(|hour| site.is_marked(*hour)) {
            let ids = site.ids(hour);
            let mut due = site
                .events
                .iter()
                .filter(|(id, own)| **own == hour && !self.late.contains(id));
            assert!(
                due.all(|(id, _)| ids.contains(id)),
                "{what}: hour {hour} has only {ids:?}"
            );
            assert!(
                ids.iter().all(|id| !self.erased.contains(id)),
                "{what}: hour {hour} has {ids:?}"
            );
        }
    }
}

#[test]
#[ignore = "An export is killed or paused 100 times. Run: tests/long export_kills"]
fn long_export_kills_and_pauses_change_no_row() {
    for seed in seeds(1..2) {
        let mut campaign = Campaign {
            site: Site::new("unique_by = ['id']"),
            rng: Rng(seed),
            late: BTreeSet::new(),
            erased: BTreeSet::new(),
            sleepers: Vec::new(),
            kills: 0,
            pauses: 0,
        };
        for round in 0..10 * FAULTS {
            campaign.round();
            campaign.check_marked_hours(&format!("seed {seed}, round {round}"));
            if campaign.kills + campaign.pauses >= FAULTS {
                break;
            }
        }
        campaign.wake_sleepers();

        let Campaign {
            mut site,
            kills,
            pauses,
            erased,
            ..
        } = campaign;
        assert!(kills + pauses >= FAULTS);
        site.load_at(site.hour + 48).expect(0);
        site.prove(&format!("seed {seed}"));
        assert!(erased.iter().all(|id| site.files_holding(*id).is_empty()));
        eprintln!(
            "seed {seed}: {kills} kills and {pauses} pauses in {} hours, beside {} erasures",
            site.hour,
            erased.len()
        );
    }
}
