//! Kills `fix` at random times, while loads and erasures run beside it.

use std::os::unix::process::ExitStatusExt as _;
use std::time::{Duration, Instant};

use super::{PLAIN, Shop, TABLE};
use crate::harness::{Loaded, pause, seeds, spawn, wait};
use crate::rng::Rng;

const KILLS: usize = 50;
const PATIENCE: Duration = Duration::from_secs(120);
const TYPES: [&str; 2] = ["'float64'", "'decimal(9,2)'"];

fn campaign(kind: &str, seed: u64) {
    let mut rng = Rng(seed);
    let mut shop = Shop::new(kind);
    for run in 0..20 {
        shop.add(500, run >= 10).load();
    }
    shop.edit_job();

    // The kills are spread over the time that a whole rewrite takes.
    let began = Instant::now();
    shop.job.fix().expect(0);
    let whole_ms = u64::try_from(began.elapsed().as_millis()).unwrap();

    let mut kills = 0;
    let mut rewrites = 0;
    let mut rounds = 0..10 * KILLS as u64;
    let mut has_work = false;
    while kills < KILLS {
        let round = rounds
            .next()
            .expect("most fixes have ended before their kills");
        let what = format!("seed {seed}, round {round}");
        if !has_work {
            shop.job
                .edit(TYPES[rewrites % 2], TYPES[(rewrites + 1) % 2]);
            rewrites += 1;
        }

        let mut fix = spawn(shop.job.fix_command());
        pause(Duration::from_millis(rng.below(whole_ms)));
        let load = spawn(shop.add(20, true).load_command(&[]));
        let erased = rng.chance(60).then_some(round * 19);
        let erasure = erased.map(|id| spawn(shop.erase_command(id)));
        pause(Duration::from_millis(rng.below(whole_ms)));
        fix.kill().unwrap();

        let fixed = wait(fix, PATIENCE);
        kills += usize::from(fixed.status.signal().is_some());
        assert!(
            matches!(fixed.status.code(), None | Some(0)),
            "{what}: {fixed:?}"
        );

        // A load that comes before the rewrite's note refuses the new type, and one from before its commit is fenced.
        let loaded = Loaded::from(wait(load, PATIENCE));
        assert!(
            [0, 2, 75].contains(&loaded.code),
            "{what}: {}",
            loaded.stderr
        );
        if let Some((id, erasure)) = erased.zip(erasure) {
            let erasure = Loaded::from(wait(erasure, PATIENCE));
            assert_eq!(erasure.json["rows"], 1, "{what}: {}", erasure.stderr);
            assert_eq!(shop.files_holding(id), "", "{what}");
        }

        let plan = shop.job.run("fix", &[]).expect(0).json["rewrite"].take();
        has_work = plan["was_interrupted"] == true || plan["columns"].get(0).is_some();
    }

    if rewrites % 2 == 1 {
        shop.job.edit(TYPES[1], TYPES[0]);
    }
    shop.job.fix().expect(0);
    shop.job.load().expect(0);
    shop.prove(&format!("seed {seed}"));

    let erasures = shop.records - shop.rows.len() as u64;
    eprintln!("seed {seed}: {kills} kills in {rewrites} rewrites, beside {erasures} erasures");
}

#[test]
#[ignore = "A rewrite is killed 50 times beside loads and erasures. Run: tests/long fix_kills"]
fn long_fix_kills_lose_double_and_revive_no_row() {
    for seed in seeds(1..2) {
        for kind in [PLAIN, TABLE] {
            campaign(kind, seed);
        }
    }
}
