//! The commands and pages with which an operator runs a cluster.

mod access;
mod groups;
mod growth;
mod subjects;
mod transactions;
mod zookeeper;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;
use std::time::Duration;

use broker_client::protocol::messages::Request;
use broker_client::{Client, ClientConfig, Dialer};
use serde_json::Value;
use tempfile::TempDir;
use test_support::{Process, free_ports, random_topic, wait_until};

use crate::{ends, logferry, write};

const PATIENCE: Duration = Duration::from_secs(60);

/// A broker that can be restarted with other settings.
struct Node {
    process: Option<Process>,
    address: String,
    admin: String,
    dir: TempDir,
}

impl Node {
    /// Starts a broker with these lines in its `[broker]` table.
    fn start(settings: &str) -> Self {
        let mut node = Self {
            process: None,
            address: free_address(),
            admin: free_address(),
            dir: TempDir::new().unwrap(),
        };
        node.restart(settings);
        node
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.terminate(PATIENCE).unwrap();
        }
    }

    fn configure(&self, settings: &str) -> String {
        let (address, admin, data) = (&self.address, &self.admin, self.dir.path().join("data"));
        let text = format!(
            "[broker]\nlisten = '{address}'\nadmin_listen = '{admin}'\ndata_dir = {data:?}\n{settings}"
        );
        write(self.dir.path(), "broker.toml", text)
    }

    fn restart(&mut self, settings: &str) {
        self.stop();
        let mut command = logferry();
        command.args(["broker", "--config", &self.configure(settings)]);
        let process = Process::start(
            "broker",
            &command,
            &self.dir.path().join(random_topic("log")),
        )
        .unwrap();
        let is_ready = |_: &Process| {
            Ok(TcpStream::connect(&self.admin).is_ok() && self.get("/readyz").contains("200 OK"))
        };
        process.wait_ready(PATIENCE, is_ready).unwrap();
        self.process = Some(process);
    }

    fn log(&self) -> String {
        self.process.as_ref().unwrap().output().unwrap()
    }

    fn get(&self, path: &str) -> String {
        http(&self.admin, &format!("GET {path}"), "")
    }

    /// Runs a command in the node's folder. Blanks separate its arguments.
    fn pipe(&self, input: &str, line: &str) -> Output {
        let input = std::fs::File::open(write(self.dir.path(), "input", input)).unwrap();
        let mut command = logferry();
        command.args(line.split(' ').map(|word| word.trim_matches('\'')));
        command
            .env("LOGFERRY_BROKERS", &self.address)
            .current_dir(self.dir.path());
        command.stdin(input).output().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.pipe("", line)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        printed(&self.run(line), 0)
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    fn with_client<T>(&self, work: impl AsyncFnOnce(Client) -> T) -> T {
        block_on(async {
            work(
                Client::connect(ClientConfig::new(&self.address))
                    .await
                    .unwrap(),
            )
            .await
        })
    }

    /// Sends a request on a connection of its own.
    async fn call<R: Request>(&self, request: R) -> R::Response {
        let dialer = Dialer::new(&ClientConfig::new(&self.address))
            .await
            .unwrap();
        let peer = dialer.dial(&self.address).await.unwrap();
        peer.call(request, PATIENCE).await.unwrap()
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1).unwrap()[0])
}

/// Returns the table of a new cluster in the shared ZooKeeper.
fn new_cluster() -> String {
    format!(
        "[broker.cluster]\nzookeeper = '{}/{}'\nreplication_factor = 1\n",
        test_support::zookeeper().address(),
        random_topic("operator")
    )
}

/// Starts a registry beside a broker, and returns it with its address.
fn registry(node: &Node) -> (Process, String) {
    let (address, mut command) = (free_address(), logferry());
    command.args(["registry", "--listen", &address, "--brokers", &node.address]);
    let process =
        Process::start("registry", &command, &node.dir.path().join("registry.log")).unwrap();
    let answers = || {
        TcpStream::connect(&address).is_ok()
            && http(&address, "GET /subjects", "").contains("200 OK")
    };
    wait_until(PATIENCE, answers).unwrap();
    (process, address)
}

fn register(registry: &str, subject: &str, schema: &str) {
    let body = serde_json::json!({"schema": schema}).to_string();
    has(
        &http(
            registry,
            &format!("POST /subjects/{subject}/versions"),
            &body,
        ),
        "200 OK",
    );
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(work)
}

/// Returns the whole response to a request such as `GET /`.
pub(crate) fn http(address: &str, request: &str, body: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    let request = format!(
        "{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[track_caller]
fn printed(output: &Output, code: i32) -> String {
    ends(output, code, &[]);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part}\nis not in\n{text}");
}

/// Returns the arguments of the last command that a message recommends.
fn advice(message: &str) -> &str {
    let (_, command) = message.rsplit_once("`logferry ").unwrap();
    command.split_once('`').unwrap().0
}

#[test]
fn the_help_groups_every_command_by_task() {
    let help = printed(&logferry().arg("--help").output().unwrap(), 0);
    let under = |heading: &str| {
        let lines = help
            .lines()
            .skip_while(|line| *line != heading)
            .skip(1)
            .take_while(|line| !line.is_empty());
        let names = lines.filter_map(|line| line.split(' ').nth(2));
        names.filter(|name| !name.is_empty()).collect::<Vec<_>>()
    };
    assert_eq!(
        under("Control access:"),
        ["users", "acls", "quotas"],
        "{help}"
    );
    assert_eq!(
        under("Get help:"),
        ["docs", "completions", "help"],
        "{help}"
    );
    assert!(
        help.lines().all(|line| line.len() <= 100) && !help.contains('\x1b'),
        "{help}"
    );
}
