use loader_job::{Erasure, Failure, Job, LoadOptions, RewindOptions};

async fn correct(file: &str, show: impl Fn(&str, u64)) -> Result<(), Failure> {
    let job = Job::open(file)?;
    for report in job.load(LoadOptions::default()).await? {
        show("loaded", report.details.rows);
    }
    for report in job.rewind(1, RewindOptions::default()).await? {
        show("rewound", report.details.rows);
    }
    for report in job.erase(Erasure::new(&["name"], &["event 2"])).await? {
        show("erased", report.details.rows);
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    correct("job.toml", |verb, rows| eprintln!("{verb}: {rows}")).await
}
