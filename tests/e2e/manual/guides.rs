//! The `console` blocks of the pages in `docs/guides`, pasted into one shell, one guide after another.
//!
//! A command follows `$ `, with its continued lines and its here-document. It must succeed, and print each of the lines
//! below it, as [`shown`] compares them. These words stand for something else:
//!
//! | in a guide | in the test |
//! |---|---|
//! | `127.0.0.1:9092` | an empty broker, which `LOGFERRY_BROKERS` names too |
//! | `9093` to `9099` | free ports |
//! | `/home/me` | the empty working directory |
//! | `hdfs:///warehouse` | a new directory on the shared HDFS |

mod shown;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::harness::{OurBroker, catching, list, logferry};

/// The guides that need no `console` block, and the files that test them.
const TESTED_ELSEWHERE: [(&str, &str); 11] = [
    ("connect-to-your-cluster.md", "source/client_files.rs"),
    ("data-frames.md", "sql/exports.rs"),
    ("change-events.md", "formats/envelopes.rs"),
    ("replicate-a-database.md", "formats/databases.rs"),
    ("install.md", "manual/packages.rs"),
    ("leave-mirrormaker.md", "../cli/cluster/mirror_maker.rs"),
    ("library.md", "tables/library.rs"),
    ("monitor-with-prometheus.md", "scheduled/monitoring.rs"),
    ("questions.md", "sql/examples.rs"),
    ("takeover.md", "source/takeover.rs"),
    ("walkthrough.md", "manual/walkthrough.rs"),
];

#[test]
fn every_guide_has_a_test() {
    for (name, steps) in guides() {
        let is_tested_elsewhere = TESTED_ELSEWHERE.iter().any(|(guide, test)| {
            *guide == name && fs::exists(format!("tests/e2e/{test}")).unwrap()
        });
        assert!(
            !steps.is_empty() || is_tested_elsewhere,
            "no test runs {name}; give it a `console` block"
        );
    }
}

/// The two tests below each have a broker of their own, and the README is tested elsewhere.
#[test]
fn no_two_guides_create_the_same_topic() {
    let guides =
        guides().map(|(_, steps)| steps.into_iter().map(|step| step.command + "\n").collect());
    let mut taken = BTreeSet::new();
    for script in guides.chain([test_support::page("README.md").to_owned()]) {
        let created = script.split("logferry topics create ").skip(1);
        let topics: BTreeSet<_> = created
            .filter_map(|rest| rest.split_whitespace().next())
            .collect();
        for topic in topics {
            assert!(taken.insert(topic.to_owned()), "two pages create {topic}");
        }
    }
}

#[test]
fn guides_on_a_local_disk_print_what_they_show() {
    follow_all(false);
}

#[test]
fn guides_on_hdfs_print_what_they_show() {
    follow_all(true);
}

/// A command, and the lines that a guide shows below it.
struct Step {
    command: String,
    shown: Vec<String>,
}

fn guides() -> impl Iterator<Item = (String, Vec<Step>)> {
    let folder = Path::new("docs/guides");
    list(folder).into_iter().map(|name| {
        let page = fs::read_to_string(folder.join(&name)).unwrap();
        (name, steps(&blocks(&page, "console").concat()))
    })
}

/// Returns a page's code blocks in one language, without the indentation that they have in a list.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let (mut lines, mut blocks) = (page.split_inclusive('\n'), Vec::new());
    let fence = format!("```{language}\n");
    while let Some(indent) = lines.find_map(|line| line.strip_suffix(&fence)) {
        let block = lines.by_ref().take_while(|line| line.trim() != "```");
        blocks.push(
            block
                .map(|line| line.strip_prefix(indent).unwrap_or(line))
                .collect(),
        );
    }
    blocks
}

fn steps(session: &str) -> Vec<Step> {
    let (mut lines, mut steps) = (session.lines(), Vec::<Step>::new());
    while let Some(line) = lines.next() {
        if let Some(start) = line.strip_prefix("$ ") {
            let mut command = start.to_owned();
            while command.ends_with('\\')
                || (command.contains("<<'EOF'") && !command.ends_with("\nEOF"))
            {
                command = format!(
                    "{command}\n{}",
                    lines.next().expect("the command has no end")
                );
            }
            let shown = Vec::new();
            steps.push(Step { command, shown });
        } else if !["", "…"].contains(&line.trim()) {
            let step = steps.last_mut().expect("output precedes the first command");
            step.shown.push(line.to_owned());
        }
    }
    steps
}

fn follow_all(on_hdfs: bool) {
    let needs_hdfs = |steps: &[Step]| steps.iter().any(|step| step.command.contains("hdfs://"));
    let chosen = guides().filter(|(_, steps)| needs_hdfs(steps) == on_hdfs);
    follow(
        &Vec::from_iter(chosen.flat_map(|(_, steps)| steps)),
        on_hdfs,
    );
}

fn follow(steps: &[Step], on_hdfs: bool) {
    let (broker, mut shell) = (OurBroker::start(), Shell::new());
    shell.bash.env("LOGFERRY_BROKERS", &broker.address);
    let home = shell.home.display().to_string();
    let warehouse = format!("/{}", test_support::random_topic("warehouse"));
    if on_hdfs {
        let hdfs = test_support::hdfs();
        hdfs.dfs(&["-mkdir", &warehouse]).unwrap();
        shell.bash.env("HADOOP_CONF_DIR", hdfs.conf_dir());
    }
    let ports = test_support::free_ports(7).unwrap();
    let commands = steps.iter().map(|step| {
        with_ports(&step.command, 9093, &ports)
            .replace("127.0.0.1:9092", &broker.address)
            .replace("/home/me", &home)
            .replace("hdfs:///warehouse", &format!("hdfs://{warehouse}"))
    });
    let outputs = shell.run(&commands.collect::<Vec<_>>());

    let mut wrong = String::new();
    for (Step { command, shown }, output) in steps.iter().zip(outputs) {
        let output = output
            .replace(&home, "/home/me")
            .replace(&warehouse, "/warehouse");
        let is_missing =
            |line: &&String| !output.lines().any(|printed| shown::matches(line, printed));
        let missing: Vec<_> = shown.iter().filter(is_missing).collect();
        if !missing.is_empty() {
            wrong += &format!("$ {command}\n{output}This output lacks {missing:#?}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Replaces the numbers from `first` on by `ports`.
pub(super) fn with_ports(command: &str, first: u16, ports: &[u16]) -> String {
    let parts = command.split_inclusive(|c: char| !c.is_ascii_digit());
    let replaced = parts.map(|part| {
        let number = part.trim_end_matches(|c: char| !c.is_ascii_digit());
        match (first..)
            .zip(ports)
            .find(|(shown, _)| number.parse() == Ok(*shown))
        {
            Some((_, port)) => part.replace(number, &port.to_string()),
            None => part.to_owned(),
        }
    });
    replaced.collect()
}

/// A bash in an empty directory, with the binary under test on its `PATH`.
pub(crate) struct Shell {
    pub(crate) bash: Command,
    home: PathBuf,
    dir: TempDir,
}

impl Shell {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let home = dir.path().canonicalize().unwrap().join("me");
        fs::create_dir(&home).unwrap();
        let binary = Path::new(logferry().get_program()).canonicalize().unwrap();
        std::os::unix::fs::symlink(binary, dir.path().join("logferry")).unwrap();
        let path = format!(
            "{}:{}",
            dir.path().display(),
            std::env::var("PATH").unwrap()
        );
        let mut bash = Command::new("timeout");
        bash.args(["300", "bash", "-ec"])
            .env("PATH", path)
            .env("HOME", &home)
            .current_dir(&home)
            .stdin(Stdio::null())
            .process_group(0);
        Self { bash, home, dir }
    }

    /// Runs commands that must all succeed, ends their background jobs, and returns the output of each.
    pub(crate) fn run(mut self, commands: &[String]) -> Vec<String> {
        let file = |number: usize| self.dir.path().join(format!("{number}.out"));
        let redirected =
            |(number, command)| format!("{{\n{command}\n}} >{:?} 2>&1\n", file(number));
        let script: String = commands.iter().enumerate().map(redirected).collect();
        let mut child = self.bash.arg(script).spawn().unwrap();
        let status = child.wait().unwrap();
        // This fails if no job is left.
        let _ended = kill_process_group(Pid::from_child(&child), Signal::KILL);

        let outputs: Vec<_> = (0..commands.len())
            .map_while(|number| fs::read(file(number)).ok())
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .collect();
        let session = commands.iter().zip(&outputs);
        let session: String = session
            .map(|(command, output)| format!("$ {command}\n{output}"))
            .collect();
        assert!(
            status.success() && outputs.len() == commands.len(),
            "{session}{status}"
        );
        outputs
    }
}

#[test]
fn a_failed_command_or_a_line_of_another_command_fails_a_guide() {
    let passes = |session| catching(|| follow(&steps(session), false)).is_ok();
    assert!(passes(
        "$ sleep 600 &\n$ cat \\\n  <<'EOF' >&2\n$ a\nb\nEOF\nb\n$ pwd\n/home/me"
    ));
    assert!(passes("$ false || echo \"exit $?\"\nexit 1"));
    assert!(!passes("$ false\n$ true"));
    assert!(!passes("$ echo a\n$ echo b\na"));
}
