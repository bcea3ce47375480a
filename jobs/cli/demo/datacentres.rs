//! `logferry demo --datacentres`
//!
//! ```text
//!  dc1: page_views ─ mirror ─► offline: dc1.page_views ─┐
//!  dc2: page_views ─ mirror ─► offline: dc2.page_views ─┴─ load ─► warehouse/page_views
//! ```

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use broker_client::audit::AuditOptions;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig, IsolationLevel, ProducerConfig};
use loader_audit::{Question, Scope, audit};
use loader_pipeline::error::Exit;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::{
    JOB_FILE, PARTITIONS, TOPIC, create_topic, load_once, produce, query, shell_double_quoted,
    verify_dataset, with_brokers,
};
use crate::cli::audit::{outcome, print_summary, print_topic};
use crate::cli::topics::topic_name;
use crate::cli::{columns, out};
use crate::failure::{Failure, Outcome, Worst};
use crate::shutdown;

/// The audit's window and grace, which are short to spare the wait.
const WINDOW: Duration = Duration::from_secs(1);
const COPY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A live broker, and the file of its mirror.
struct Datacentre {
    name: &'static str,
    address: String,
    client: Client,
    topic: TopicName,
    mirror_file: PathBuf,
}

pub(super) async fn run(dir: &Path, events: u64) -> Outcome {
    // A signal must end the mirrors too, which dropping them does.
    let stop = shutdown::on_signal()?;
    with_brokers(dir, ["dc1", "dc2", "offline"], async |addresses| {
        let done = stop
            .run_until_cancelled(Box::pin(work(dir, addresses, events)))
            .await;
        done.unwrap_or_else(|| Err(loader_pipeline::error::Error::Stopped.into()))
    })
    .await
}

async fn work(dir: &Path, [first, second, offline]: [String; 3], events: u64) -> Outcome {
    let dc1 = Datacentre::new("dc1", first, dir, &offline).await?;
    let dc2 = Datacentre::new("dc2", second, dir, &offline).await?;
    let job_file = dir.join(JOB_FILE);
    fs::write(&job_file, job_text(dir, &offline, [&dc1, &dc2]).await?)?;
    let job = loader_job::Job::open(&job_file)?;
    out::line(&format!("job          {}", job_file.display()))?;
    let offline = Client::connect(ClientConfig::new(&offline)).await?;
    let quarter = |index: u64| events * index / 4..events * (index + 1) / 4;
    let load_when_copied = async || {
        dc1.await_copy(&offline).await?;
        dc2.await_copy(&offline).await?;
        load_once(&job).await
    };

    let (_of_dc1, mut of_dc2) = (dc1.start_mirror()?, dc2.start_mirror()?);
    dc1.produce(quarter(0)).await?;
    dc2.produce(quarter(1)).await?;
    load_when_copied().await?;

    of_dc2.kill().await?;
    out::line("killed       the mirror of dc2")?;
    dc1.produce(quarter(2)).await?;
    dc2.produce(quarter(3)).await?;
    let _of_dc2 = dc2.start_mirror()?;
    load_when_copied().await?;
    verify_dataset(&job).await?;

    sleep(2 * WINDOW).await;
    let summary = audit(
        &Scope::for_job(&job.config)?,
        Question::default(),
        &mut |topic| print_topic(&topic),
    )
    .await?;
    print_summary(&summary)?;
    let query = shell_double_quoted(&query("_cluster", Path::new(&job.config.output.dataset)));
    out::verbatim(&format!(
        "\nread it      duckdb -c {query}\nset it up    logferry docs datacentres"
    ))?;
    outcome(summary, Worst::default())
}

impl Datacentre {
    async fn new(
        name: &'static str,
        address: String,
        dir: &Path,
        offline: &str,
    ) -> Result<Self, Failure> {
        let client = Client::connect(ClientConfig::new(&address)).await?;
        let mirror_file = dir.join(format!("mirror-{name}.toml"));
        let text = format!(
            "[target]\nbrokers = [\"{offline}\"]\n\n\
             [[mirror]]\nbrokers = [\"{address}\"]\ntopics = [\"{TOPIC}\"]\nrename = \"{name}.{{topic}}\"\n"
        );
        fs::write(&mirror_file, text)?;
        Ok(Self {
            name,
            address,
            topic: create_topic(&client).await?,
            client,
            mirror_file,
        })
    }

    fn start_mirror(&self) -> Result<Child, Failure> {
        let log = File::create(self.mirror_file.with_extension("log"))?;
        let mut command = Command::new(std::env::current_exe()?);
        // The user's variables could point the mirror at a real cluster.
        command.env_clear().arg("mirror").arg(&self.mirror_file);
        let child = command.stderr(log).kill_on_drop(true).spawn()?;
        out::line(&format!(
            "mirror       {TOPIC} of {0} to {0}.{TOPIC}, by {1}",
            self.name,
            self.mirror_file.display()
        ))?;
        Ok(child)
    }

    async fn produce(&self, numbers: Range<u64>) -> Result<(), Failure> {
        let mut options = AuditOptions::new(format!("web.{}", self.name));
        options.window = WINDOW;
        let producer = self
            .client
            .audited_producer(ProducerConfig::default(), options)
            .await?;
        produce(&producer, &self.topic, numbers.clone(), None).await?;
        producer.close().await?;
        Ok(out::line(&format!(
            "produced     {} events in {}",
            numbers.end - numbers.start,
            self.name
        ))?)
    }

    async fn await_copy(&self, offline: &Client) -> Result<(), Failure> {
        let copy = topic_name(&format!("{}.{TOPIC}", self.name))?;
        let produced = sum_of_ends(&self.client, &self.topic).await?;
        let deadline = Instant::now() + COPY_TIMEOUT;
        while sum_of_ends(offline, &copy).await.ok() != Some(produced) {
            if Instant::now() > deadline {
                let failure = Failure::new(
                    Exit::Unavailable,
                    anyhow::anyhow!("{copy} does not catch up"),
                );
                return Err(failure.try_this(format!(
                    "read {}",
                    self.mirror_file.with_extension("log").display()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

async fn sum_of_ends(client: &Client, topic: &TopicName) -> broker_client::Result<i64> {
    let partitions = Vec::from_iter(0..PARTITIONS);
    let logs = client
        .log_ranges(topic, &partitions, IsolationLevel::ReadUncommitted)
        .await?;
    logs.into_values().map(|log| Ok(log?.end)).sum()
}

async fn job_text(
    dir: &Path,
    offline: &str,
    datacentres: [&Datacentre; 2],
) -> Result<String, Failure> {
    let (mut names, mut upstream) = (String::new(), String::new());
    for Datacentre {
        name,
        address,
        client,
        ..
    } in datacentres
    {
        let id = client.cluster().await?.cluster_id.unwrap_or_default();
        names += &format!("\"{id}\" = \"{name}\"\n");
        upstream += &format!(
            "\n[[audit.upstream]]\nname = \"{name}\"\nbrokers = [\"{address}\"]\nrename = \"{name}.{{topic}}\"\n"
        );
    }
    let [dataset, state] = [dir.join("warehouse").join(TOPIC), dir.join("audit")]
        .map(|path| columns::quoted(&path.to_string_lossy()));
    Ok(format!(
        "# Written by `logferry demo --datacentres`. See `logferry docs datacentres`.\n\
         [source]\nbrokers = [\"{offline}\"]\ntopics = [\"*.{TOPIC}\"]\n\n\
         [source.cluster_names]\n{names}\n\
         [output]\ndataset = {dataset}\n\n\
         [audit]\nwindow = \"{WINDOW:?}\"\ngrace = \"{WINDOW:?}\"\nstate = {state}\n{upstream}"
    ))
}
