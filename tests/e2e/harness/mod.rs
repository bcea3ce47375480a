//! The test harness: a broker process, a job in its own directory, and loads with their results.

mod reader;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, FetchOptions, FetchedBatch, IsolationLevel, OffsetSpec};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) use self::reader::Reader;

/// The binary under test.
pub(crate) fn logferry() -> Command {
    let other = std::env::var_os("LOGFERRY_TEST_BINARY");
    let mut command = Command::new(other.unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into()));
    command.stdin(Stdio::null());
    command
}

/// A `logferry broker` on a port of its own; killed when dropped.
#[derive(Debug)]
pub(crate) struct OurBroker {
    child: Child,
    pub(crate) address: String,
    dir: Option<TempDir>,
    settings: Vec<(String, String)>,
}

impl OurBroker {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with these records in the only partition of the topic `t`.
    pub(crate) fn holding(records: &[impl ToString]) -> Self {
        let broker = Self::start();
        broker.create_topic("t", 1, &[]);
        broker.add(records);
        broker
    }

    /// Produces to partition 0 of the topic `t`.
    pub(crate) fn add(&self, records: &[impl ToString]) {
        self.produce(
            "t",
            0,
            &records.iter().map(ToString::to_string).collect::<Vec<_>>(),
        );
    }

    /// Starts a broker with `LOGFERRY__BROKER__…` settings.
    pub(crate) fn start_with(settings: &[(&str, &str)]) -> Self {
        let port = test_support::free_ports(1).unwrap()[0];
        Self::run(
            format!("127.0.0.1:{port}"),
            TempDir::new().unwrap(),
            settings,
        )
    }

    /// Starts a broker with its files under `folder`, for example on a small disk.
    pub(crate) fn start_in(folder: &Path) -> Self {
        let port = test_support::free_ports(1).unwrap()[0];
        let dir = TempDir::new_in(folder).unwrap();
        Self::run(format!("127.0.0.1:{port}"), dir, &[])
    }

    /// Restarts a broker that [`Self::stop_cleanly`] stopped.
    pub(crate) fn restart(address: &str, dir: TempDir) -> Self {
        Self::run(address.to_owned(), dir, &[])
    }

    /// Starts a broker that logs to a pipe, and returns the pipe's unread end.
    pub(crate) fn start_unread(settings: &[(&str, &str)]) -> (Self, ChildStderr) {
        let mut broker = Self::start_with(settings);
        broker.kill();
        let mut command = broker_command(&broker.address, broker.folder(), &broker.settings);
        broker.child = command.stderr(Stdio::piped()).spawn().unwrap();
        let unread = broker.child.stderr.take().unwrap();
        broker.wait();
        (broker, unread)
    }

    fn wait(&self) {
        test_support::wait_until(Duration::from_secs(20), || {
            std::net::TcpStream::connect(&self.address).is_ok()
        })
        .unwrap();
    }

    fn run(address: String, dir: TempDir, settings: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let settings: Vec<(String, String)> = settings.iter().map(owned).collect();
        let broker = Self {
            child: spawn_broker(&address, dir.path(), &settings),
            address,
            dir: Some(dir),
            settings,
        };
        broker.wait();
        broker
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Restarts the broker after [`Self::kill`], without waiting for it.
    pub(crate) fn start_again(&mut self) {
        self.child = spawn_broker(&self.address, self.folder(), &self.settings);
    }

    /// Restarts the broker with different settings.
    pub(crate) fn start_again_with(&mut self, settings: &[(&str, &str)]) {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        self.settings = settings.iter().map(owned).collect();
        self.start_again();
        self.wait();
    }

    /// Restarts the broker with the default settings.
    pub(crate) fn start_without_settings(&mut self) {
        self.settings.clear();
        self.start_again();
        self.wait();
    }

    /// The directory that contains `data`.
    pub(crate) fn folder(&self) -> &Path {
        self.dir.as_ref().unwrap().path()
    }

    /// The log output of the current process.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder().join("log")).unwrap()
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        test_support::process::send(self.child.id(), signal).unwrap();
    }

    /// Waits for the broker to exit.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        test_support::wait_until(Duration::from_secs(20), || {
            self.child.try_wait().unwrap().is_some()
        })
        .unwrap();
        self.child.wait().unwrap().code()
    }

    /// Sends SIGTERM and asserts exit code 0. Returns the broker's address and directory.
    pub(crate) fn stop_cleanly(mut self) -> (String, TempDir) {
        test_support::process::send(self.child.id(), Signal::TERM).unwrap();
        test_support::wait_until(Duration::from_secs(20), || {
            self.child.try_wait().unwrap().is_some()
        })
        .unwrap();
        assert!(self.child.wait().unwrap().success());
        (self.address.clone(), self.dir.take().unwrap())
    }

    pub(crate) fn create_topic(&self, topic: &str, partitions: i32, config: &[&str]) {
        create_topic(&self.address, topic, partitions, config);
    }

    pub(crate) fn topics(&self, arguments: &[&str]) -> Output {
        logferry()
            .args(["topics", "--brokers", &self.address])
            .args(arguments)
            .output()
            .unwrap()
    }

    /// Produces lines of the form `KEY|VALUE` to the topic `t`. An empty key or value is null.
    pub(crate) fn add_keyed(&self, partition: u64, lines: &[impl ToString]) {
        self.add_keyed_to("t", partition, lines);
    }

    pub(crate) fn add_keyed_to(&self, topic: &str, partition: u64, lines: &[impl ToString]) {
        let mut kcat = Command::new("kcat");
        kcat.args([
            "-PZK|",
            "-t",
            topic,
            "-b",
            &self.address,
            "-p",
            &partition.to_string(),
        ]);
        let child = kcat.stdin(Stdio::piped()).spawn().unwrap();
        let text = String::from_iter(lines.iter().map(|line| line.to_string() + "\n"));
        child
            .stdin
            .as_ref()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        assert_success(&child.wait_with_output().unwrap());
    }

    /// Produces lines to one partition.
    pub(crate) fn produce(&self, topic: &str, partition: i32, lines: &[String]) {
        let extra = ["--partition", &partition.to_string()];
        assert_success(&produce(&self.address, topic, &extra, lines));
    }
}

fn spawn_broker(address: &str, dir: &Path, settings: &[(String, String)]) -> Child {
    let log = fs::File::create(dir.join("log")).unwrap();
    let mut command = broker_command(address, dir, settings);
    command.stderr(log).spawn().unwrap()
}

fn broker_command(address: &str, dir: &Path, settings: &[(String, String)]) -> Command {
    let mut command = logferry();
    command
        .args(["broker", "--listen", address, "--data-dir"])
        .arg(dir.join("data"))
        .envs(settings.iter().map(|(name, value)| (name, value)))
        .stdout(Stdio::null());
    command
}

impl Drop for OurBroker {
    fn drop(&mut self) {
        // Both fail only when it has ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn create_topic(brokers: &str, topic: &str, partitions: i32, config: &[&str]) {
    let mut command = logferry();
    command.args(["topics", "--brokers", brokers, "create", topic]);
    command.args(["--partitions", &partitions.to_string()]);
    for config in config {
        command.args(["--config", config]);
    }
    assert_success(&command.output().unwrap());
}

/// `logferry produce` with lines on standard input.
pub(crate) fn produce(brokers: &str, topic: &str, extra: &[&str], lines: &[String]) -> Output {
    let mut child = logferry()
        .args(["produce", "--brokers", brokers, topic])
        .args(extra)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut text = lines.join("\n");
    text.push('\n');
    child
        .stdin
        .take()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    child.wait_with_output().unwrap()
}

/// Two days before the hour in which the tests started.
static FIRST_EVENT_MS: LazyLock<i64> = LazyLock::new(|| {
    let hour = 3_600_000;
    now_ms() / hour * hour - 48 * hour
});

/// Events `from..to` in time order, starting at a fixed hour, with `per_hour` in each hour.
pub(crate) fn events(from: u64, to: u64, per_hour: u64) -> Vec<String> {
    let start = *FIRST_EVENT_MS;
    (from..to)
        .map(|n| {
            let ts = start + i64::try_from(n * 3_600_000 / per_hour).unwrap();
            format!(r#"{{"n":{n},"name":"event {n}","ts":{ts}}}"#)
        })
        .collect()
}

pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// A job file and the location of its dataset.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) dir: TempDir,
    pub(crate) file: PathBuf,
    pub(crate) dataset: String,
    environment: Vec<(String, String)>,
}

/// Columns of [`events`].
pub(crate) const EVENT_SCHEMA: &str = "[schema]\ncolumns = [{name='n', type='int64', nullable=false}, \
     {name='name', type='string'}, {name='ts', type='timestamp_ms'}]\n";

impl Job {
    /// A job over [`events`] to a local directory. `more` is text for the job file: whole tables.
    pub(crate) fn new(brokers: &str, topic: &str, more: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let dataset = dir.path().join("dataset").to_str().unwrap().to_owned();
        Self::at(dir, brokers, &[topic], dataset, more)
    }

    /// A job with only brokers, topic and dataset.
    pub(crate) fn smallest(brokers: &str, topic: &str) -> Self {
        let job = Self::new(brokers, topic, "# inferred\n[grouping]\n");
        job.edit("[grouping]\n", "");
        job
    }

    /// A job over [`events`] on the shared HDFS.
    pub(crate) fn on_hdfs(brokers: &str, topic: &str, more: &str) -> Self {
        let hdfs = test_support::hdfs();
        let dir = TempDir::new().unwrap();
        let dataset = format!("{}/{}", hdfs.uri(), test_support::random_topic("dataset"));
        let mut job = Self::at(dir, brokers, &[topic], dataset, more);
        job.set("HADOOP_CONF_DIR", hdfs.conf_dir().to_str().unwrap());
        job
    }

    pub(crate) fn at(
        dir: TempDir,
        brokers: &str,
        topics: &[&str],
        dataset: String,
        more: &str,
    ) -> Self {
        let mut text = format!(
            "[source]\nbrokers = ['{brokers}']\ntopics = {topics:?}\n[output]\ndataset = '{dataset}'\n"
        );
        if !more.contains("[schema]") && !more.contains("# inferred") {
            text.push_str(EVENT_SCHEMA);
        }
        if !more.contains("[grouping]") {
            text.push_str("[grouping]\nevent_time = ['ts']\n");
        }
        text.push_str(more);
        let job = Self::without_file(dir, dataset);
        fs::write(&job.file, text).unwrap();
        job
    }

    /// A job whose file is written later.
    pub(crate) fn without_file(dir: TempDir, dataset: String) -> Self {
        Self {
            file: dir.path().join("job.toml"),
            dir,
            dataset,
            environment: Vec::new(),
        }
    }

    /// The job that `logferry init` writes.
    pub(crate) fn from_init(brokers: &str, topic: &str, more: &[&str]) -> Self {
        let job = Self::smallest(brokers, topic);
        let mut init = logferry();
        let output = init
            .args([
                "init",
                topic,
                "-b",
                brokers,
                "-o-",
                "--dataset",
                &job.dataset,
            ])
            .args(more)
            .output()
            .unwrap();
        assert_success(&output);
        fs::write(&job.file, output.stdout).unwrap();
        job
    }

    /// Sets a variable for every command of this job.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Replaces text in the job file.
    pub(crate) fn edit(&self, from: &str, to: &str) {
        let text = fs::read_to_string(&self.file).unwrap();
        assert!(text.contains(from), "{from} is not in {text}");
        fs::write(&self.file, text.replace(from, to)).unwrap();
    }

    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = logferry();
        command.arg(name).arg(&self.file);
        for (name, value) in &self.environment {
            command.env(name, value);
        }
        command
    }

    /// `logferry sql` with this job as a table.
    pub(crate) fn sql(&self, options: &[&str], statement: &str) -> Command {
        let mut command = logferry();
        command.args(["sql", "--job"]).arg(&self.file);
        command.args(options).arg(statement);
        command.envs(self.environment.iter().cloned());
        command
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn prints(&self, name: &str, more: &[&str]) -> String {
        let output = self.command(name).args(more).output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command with `--json`.
    pub(crate) fn run(&self, name: &str, more: &[&str]) -> Loaded {
        self.command(name)
            .args(more)
            .arg("--json")
            .output()
            .unwrap()
            .into()
    }

    pub(crate) fn status(&self) -> Value {
        let status = self.run("status", &[]);
        let is_verdict = status.code == 2 && status.json["problems"][0]["severity"] == "critical";
        status.expect(if is_verdict { 2 } else { 0 }).json
    }

    /// Selects from a local dataset with `DuckDB`: a list of rows, by partition and offset.
    pub(crate) fn select(&self, columns: &str) -> Value {
        let program = "
import sys, json, duckdb
duckdb.sql('set enable_progress_bar = false')
files = f\"read_parquet('{sys.argv[1]}/run=*/dt=*/*/*.parquet', union_by_name = true, hive_types_autocast = false)\"
print(json.dumps(duckdb.sql(f'select {sys.argv[2]} from {files} order by _partition, _offset').fetchall(), default=str))
";
        let printed = test_support::python().run(program, &[&self.dataset, columns]);
        serde_json::from_str(&printed.unwrap()).unwrap()
    }

    /// `load --create --json` with more arguments.
    pub(crate) fn load_command(&self, more: &[&str]) -> Command {
        let mut command = self.command("load");
        command.args(["--create", "--json"]).args(more);
        command
    }

    pub(crate) fn load(&self) -> Loaded {
        self.load_with(&[])
    }

    pub(crate) fn load_with(&self, more: &[&str]) -> Loaded {
        Loaded::from(self.load_command(more).output().unwrap())
    }

    /// Runs a load that a fail-point ends.
    pub(crate) fn load_killed_at(&self, failpoints: &str) -> Output {
        self.load_command(&[])
            .env("FAILPOINTS", failpoints)
            .output()
            .unwrap()
    }

    /// Runs `verify`, asserts that the dataset is healthy, and returns the report.
    pub(crate) fn verify(&self) -> Value {
        let (code, report) = self.verify_report();
        assert_eq!(code, 0, "{report:#}");
        assert_eq!(report["problems"], serde_json::json!([]), "{report:#}");
        assert_eq!(report["offsets_proved"], true);
        report
    }

    pub(crate) fn verify_report(&self) -> (i32, Value) {
        let output = self.command("verify").arg("--json").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let report = serde_json::from_str(&text).unwrap_or_else(|_| {
            panic!(
                "no report: {text} {}",
                String::from_utf8_lossy(&output.stderr)
            )
        });
        (output.status.code().unwrap(), report)
    }

    pub(crate) fn rows(&self) -> u64 {
        self.verify()["counts"]["rows"].as_u64().unwrap()
    }

    /// Asserts that the dataset holds `records` rows and no duplicates.
    #[track_caller]
    pub(crate) fn prove(&self, records: u64, what: &str) {
        assert_eq!(self.rows(), records, "{what}");
        let (rows, distinct) = self.coordinates();
        assert_eq!(rows, distinct.len(), "{what}: duplicate rows");
        assert_eq!(rows, usize::try_from(records).unwrap(), "{what}");
    }

    /// The number of published runs; 0 if no dataset exists yet (`verify` exits with 2).
    pub(crate) fn runs(&self) -> u64 {
        let output = self.command("verify").arg("--json").output().unwrap();
        if output.status.code() == Some(2) {
            return 0;
        }
        self.verify_report().1["runs"].as_u64().unwrap()
    }

    /// Names of the entries in a local dataset's staging directory.
    pub(crate) fn staging(&self) -> Vec<String> {
        list(&Path::new(&self.dataset).join(".logferry/staging"))
    }

    /// Makes it look as if the dead loads had run where their processes cannot be seen.
    pub(crate) fn move_leases_to_another_machine(&self) {
        for run in self.staging() {
            let lease = format!("{}/.logferry/staging/{run}/lease", self.dataset);
            let text = fs::read_to_string(&lease).unwrap();
            fs::write(lease, text.replace(r#""scope":""#, r#""scope":"other "#)).unwrap();
        }
    }

    /// Lets loads pass the paused repairs, as loads of earlier releases do.
    pub(crate) fn hide_repairs(&self) {
        for run in self.staging() {
            drop(fs::remove_dir(format!(
                "{}/.logferry/staging/{run}/repairing",
                self.dataset
            )));
        }
    }

    /// Makes it look as if the paused commands had slept beyond their leases.
    pub(crate) fn expire_leases(&self) {
        for run in self.staging() {
            fs::write(
                format!("{}/.logferry/staging/{run}/lease", self.dataset),
                r#"{"pid":0,"timeout_ms":0}"#,
            )
            .unwrap();
        }
    }

    /// Reads a local dataset with pyarrow. Returns the row count and the distinct `(partition, offset)`
    /// pairs, which differ in number if there are duplicates.
    pub(crate) fn coordinates(&self) -> (usize, BTreeSet<(i64, i64)>) {
        let program = "
import sys, glob, json, pyarrow.parquet as pq
rows = []
for f in glob.glob(sys.argv[1] + '/run=*/**/part-*.parquet', recursive=True):
    if '/_rejected/' in f: continue
    t = pq.ParquetFile(f).read(columns=['_partition', '_offset'])
    rows += list(zip(t['_partition'].to_pylist(), t['_offset'].to_pylist()))
print(json.dumps(rows))
";
        let printed = test_support::python()
            .run(program, &[&self.dataset])
            .unwrap();
        let rows: Vec<(i64, i64)> = serde_json::from_str(&printed).unwrap();
        (rows.len(), rows.into_iter().collect())
    }
}

/// The outcome of a load.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) code: i32,
    pub(crate) stderr: String,
    pub(crate) json: Value,
}

impl From<Output> for Loaded {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            json: serde_json::from_slice(&output.stdout).unwrap_or(Value::Null),
        }
    }
}

impl Loaded {
    /// Asserts the exit code, and prints all output on a mismatch.
    #[track_caller]
    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{}\n{:#}", self.stderr, self.json);
        self
    }

    /// Asserts that the error message has a cause and a remedy, and contains all of `things`.
    #[track_caller]
    pub(crate) fn says(&self, things: &[&str]) {
        for thing in ["error: ", "try: "].iter().chain(things) {
            assert_has(&self.stderr, thing);
        }
    }

    pub(crate) fn manifest(&self) -> &Value {
        &self.json["manifest"]
    }

    pub(crate) fn rows(&self) -> u64 {
        let ranges = self.manifest()["ranges"].as_array().unwrap();
        ranges
            .iter()
            .map(|r| r["counts"]["rows"].as_u64().unwrap())
            .sum()
    }
}

#[track_caller]
pub(crate) fn assert_success(output: &Output) {
    let (out, err) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{out}\n{err}");
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    // Advice names the job's temporary file, for which `part` has `JOB`.
    let words = text.split(' ').map(|word| {
        if word.ends_with("/job.toml") {
            "JOB"
        } else {
            word
        }
    });
    let is_found = text.contains(part) || Vec::from_iter(words).join(" ").contains(part);
    assert!(is_found, "`{part}` is missing in:\n{text}");
}

/// The sorted names of a directory's entries; empty if it does not exist.
pub(crate) fn list(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

/// All files below a directory.
pub(crate) fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(dir) = open.pop() {
        for name in list(&dir) {
            let path = dir.join(name);
            if path.is_dir() {
                open.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found
}

/// Waits for a child, killing it on timeout. Drains its output meanwhile, because a full pipe would block it.
pub(crate) fn wait(child: Child, patience: Duration) -> Output {
    let pid = child.id();
    let (sender, ended) = mpsc::channel();
    let reader = thread::spawn(move || sender.send(child.wait_with_output().unwrap()));
    let in_time = ended.recv_timeout(patience);
    let output = in_time.clone().unwrap_or_else(|_| {
        test_support::process::send(pid, Signal::KILL).unwrap();
        ended.recv().unwrap()
    });
    reader.join().unwrap().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(in_time.is_ok(), "did not end: {stderr}");
    output
}

/// Sleeps briefly between two polls.
#[expect(
    clippy::disallowed_methods,
    reason = "a test's thread may sleep between two polls"
)]
pub(crate) fn pause(time: Duration) {
    thread::sleep(time);
}

/// Spawns with output captured.
pub(crate) fn spawn(mut command: Command) -> Child {
    command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// The timeout for a process to stop itself, or to exit once resumed.
const SLEEPERS_PATIENCE: Duration = Duration::from_secs(120);

/// Starts a program that stops itself at a step, and waits until it does.
pub(crate) fn asleep_at(mut command: Command, step: &str) -> Child {
    command.env("FAILPOINTS", format!("{step}=1*return(stop)"));
    let sleeper = spawn(command);
    wait_asleep(&sleeper);
    sleeper
}

/// Waits until a program has stopped itself.
pub(crate) fn wait_asleep(sleeper: &Child) {
    test_support::wait_until(SLEEPERS_PATIENCE, || {
        let state = test_support::probe::state(sleeper.id());
        assert_ne!(state, Some('Z'), "it ended without having stopped itself");
        state == Some('T')
    })
    .unwrap();
}

/// Resumes a stopped program and waits for it to exit.
pub(crate) fn wake(sleeper: Child) -> Loaded {
    test_support::process::send(sleeper.id(), Signal::CONT).unwrap();
    Loaded::from(wait(sleeper, SLEEPERS_PATIENCE))
}

/// Runs a closure and converts a panic to an error.
pub(crate) fn catching<T>(act: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(act)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "panicked".to_owned())
    })
}

/// The seeds given to `tests/long NAME --seeds A..B`, or else `usual`.
pub(crate) fn seeds(usual: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(named) = std::env::var("LOGFERRY_TEST_SEEDS") else {
        return usual;
    };
    let (from, to) = named.split_once("..").expect("seeds are A..B");
    from.parse().expect("a number")..to.parse().expect("a number")
}

/// Reads all batches of a partition, transactional or not.
pub(crate) async fn read_partition(
    client: &Client,
    topic: &TopicName,
    partition: i32,
) -> Vec<FetchedBatch> {
    let (partitions, isolation) = ([partition], IsolationLevel::ReadUncommitted);
    let ends = client.list_offsets(topic, &partitions, OffsetSpec::Latest, isolation);
    let end = ends.await.unwrap().remove(&partition).unwrap().unwrap();
    let range = 0..end.offset;
    let mut range = client.fetch_range(topic.clone(), partition, range, FetchOptions::default());
    let mut batches = Vec::new();
    while let Some(fetched) = range.next().await.unwrap() {
        batches.push(fetched);
    }
    batches
}

/// Returns a command's twin, whose wall clock starts at a time that `date --date` understands.
pub(crate) fn at_time(time: &str, command: &Command) -> Command {
    test_support::clock::at_time(time, command).unwrap()
}
