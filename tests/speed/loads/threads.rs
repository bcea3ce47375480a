//! Compares the elapsed time of a JSON load on one thread and on two.

use std::fs;

use anyhow::{Context as _, Result};

use super::Workload;
use crate::cost::{output, warm_memory};
use crate::fill_page_cache;
use crate::rounds::Rounds;

pub(crate) fn run(records: u64, rounds: usize) -> Result<()> {
    let (_pages, workload) = (fill_page_cache()?, Workload::new(records)?);
    workload.produce("json")?;
    let cores = f64::from(u32::try_from(std::thread::available_parallelism()?.get())?);
    let rate = |threads: u32| {
        let mut load = workload.load_command("json", false)?;
        let file = load.get_args().nth(1).context("no job file")?;
        fs::write(
            file,
            format!("{}\nengine.threads = {threads}", fs::read_to_string(file)?),
        )?;
        warm_memory();
        let spent = workload.broker.measure(|| output(&mut load).map(drop))?;
        workload.verify_and_remove("logferry")?;
        // The broker delays the load only if no core is left for it.
        let delay = if f64::from(threads) < cores {
            0.0
        } else {
            spent.cpu.as_secs_f64() / cores
        };
        Ok(f64::from(u32::try_from(records)?) / (spent.wall.as_secs_f64() - delay))
    };
    let figures = (0..rounds).map(|_| [2, 1].into_iter().map(rate).collect());
    let rounds = Rounds {
        names: vec!["two threads", "one thread"],
        figures: figures.collect::<Result<_>>()?,
    };
    rounds.print("load, json", "records/s")
}
