//! Starts Java programs, including long-lived helpers that take commands.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::cache;
use crate::missing;
use crate::process::tail;

/// Quick start and little memory rather than peak speed.
pub(crate) const QUICK_START: &[&str] = &[
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-Xshare:auto",
];

/// Keeps a JVM independent of the machine's network, display and native libraries.
const ISOLATION: &[&str] = &[
    "-Djava.net.preferIPv4Stack=true",
    "-Djava.awt.headless=true",
    "-Djava.library.path=/nonexistent",
];

/// The timeout for one helper command.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);

/// `java` with the options all our JVMs share, at most `heap_mb` of heap, and these folders of jars (or of
/// class files and configuration) as class path.
pub fn java(heap_mb: u32, class_path: &str) -> Command {
    jvm(&program("java"), heap_mb, class_path)
}

/// Like [`java`], for Hadoop, Hive and other servers whose tested releases do not run on Java 25.
pub fn older_java(heap_mb: u32, class_path: &str) -> Command {
    let program = older_jdk().map_or_else(|| program("java"), |home| home.join("bin/java"));
    jvm(&program, heap_mb, class_path)
}

/// Returns Debian's default JDK, which is Java 17 or 21, if it is installed.
pub(crate) fn older_jdk() -> Option<&'static Path> {
    Some(Path::new("/usr/lib/jvm/default-java")).filter(|home| home.is_dir())
}

fn jvm(program: &Path, heap_mb: u32, class_path: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(QUICK_START)
        .args(ISOLATION)
        .arg(format!("-Xmx{heap_mb}m"))
        .args(["-cp", class_path]);
    command
}

fn javac() -> Command {
    let mut command = Command::new(program("javac"));
    command.args(QUICK_START.iter().map(|option| format!("-J{option}")));
    command
}

/// Returns the program under `JAVA_HOME` if that is set, or else from `PATH`.
fn program(name: &str) -> PathBuf {
    match std::env::var_os("JAVA_HOME") {
        Some(home) => Path::new(&home).join("bin").join(name),
        None => PathBuf::from(name),
    }
}

/// Compiles sources (file name, text) against the jars of a folder; the classes stay in the cache.
///
/// # Errors
/// If there is no JDK, or the sources do not compile. The error includes the tail of the `javac` output.
pub fn compile(name: &str, sources: &[(&str, &str)], jars: &Path) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (sources, jars).hash(&mut hasher);
    let key = format!("{:016x}", hasher.finish());
    cache::once(&format!("java-{name}-{key}"), &key, |folder| {
        let mut javac = javac();
        // The classes must also run with `older_java`.
        javac
            .args(["--release", "17", "-nowarn", "-cp"])
            .arg(format!("{}/*", jars.display()))
            .arg("-d")
            .arg(folder);
        let source_folder = tempfile::tempdir()?;
        for (file, text) in sources {
            let path = source_folder.path().join(file);
            std::fs::write(&path, text)?;
            javac.arg(path);
        }
        let output = javac.stdin(Stdio::null()).output().context(missing::JAVA)?;
        ensure!(
            output.status.success(),
            "javac failed:\n{}",
            tail(&String::from_utf8_lossy(&output.stderr), 25)
        );
        Ok(())
    })
}

/// Compiles one source file with all warnings as errors, and returns the folder of its classes.
///
/// # Errors
/// If there is no JDK, or `javac` has a warning.
pub fn compile_strictly(source: &Path, jars: &Path) -> Result<tempfile::TempDir> {
    let classes = tempfile::tempdir()?;
    let mut javac = javac();
    javac.args([
        "-Xlint:all,-classfile,-path",
        "-proc:none",
        "-Werror",
        "-cp",
    ]);
    javac
        .arg(format!("{}/*", jars.display()))
        .arg("-d")
        .arg(classes.path());
    let output = javac.arg(source).output().context(missing::JAVA)?;
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "javac failed:\n{warnings}");
    Ok(classes)
}

/// A JVM that reads one command per line and responds to each with one line.
///
/// This saves a JVM start (1 to 2 s) per command. It exits when its input closes, at the latest with the test
/// process.
#[derive(Debug)]
pub(crate) struct Helper {
    jvm: Child,
    commands: ChildStdin,
    answers: Receiver<String>,
    log: PathBuf,
}

/// The result of a helper command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The exit code; 0 for success.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Answer {
    /// The output of a command that succeeded.
    ///
    /// # Errors
    /// If the command failed. The error includes its output.
    pub fn success(self) -> Result<String> {
        ensure!(
            self.code == 0,
            "exit code {}: {}{}",
            self.code,
            self.stderr,
            self.stdout
        );
        Ok(self.stdout)
    }
}

impl Helper {
    /// Starts the JVM; its logging goes to `log`.
    pub(crate) fn start(mut command: Command, log: &Path) -> Result<Self> {
        let log_file = std::fs::File::create(log)?;
        let mut jvm = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log_file)
            .spawn()
            .context(missing::JAVA)?;
        let commands = jvm.stdin.take().context("the helper has no input")?;
        let output = jvm.stdout.take().context("the helper has no output")?;
        let (sender, answers) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self {
            jvm,
            commands,
            answers,
            log: log.to_owned(),
        })
    }

    /// Sends a command and waits up to 90 s for the response. The helper is unusable after an error.
    pub(crate) fn call(&mut self, arguments: &[&str]) -> Result<Answer> {
        let escaped: Vec<String> = arguments.iter().map(|argument| escape(argument)).collect();
        writeln!(self.commands, "{}", escaped.join("\t")).with_context(|| self.trouble())?;
        self.commands.flush().with_context(|| self.trouble())?;
        let Ok(line) = self.answers.recv_timeout(ANSWER_TIMEOUT) else {
            bail!(
                "no response to {arguments:?} after {ANSWER_TIMEOUT:?}: {}",
                self.trouble()
            );
        };
        let mut fields = line.split('\t').map(unescape);
        let code = fields.next().unwrap_or_default();
        Ok(Answer {
            code: code.parse().with_context(|| format!("answer {line:?}"))?,
            stdout: fields.next().unwrap_or_default(),
            stderr: fields.next().unwrap_or_default(),
        })
    }

    fn trouble(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        format!("the Java helper's log ends in:\n{}", tail(&log, 25))
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        self.jvm.kill().ok();
        self.jvm.wait().ok();
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('\t', "\\t")
        .replace('\n', "\\n")
        .replace('\r', "\\r")
}

fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            plain.push(character);
            continue;
        }
        match characters.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some(other) => plain.push(other),
            None => plain.push('\\'),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::{escape, unescape};

    #[test]
    fn escaped_text_is_one_field_of_one_line_and_comes_back() {
        let text = "a\tb\\t\nc\r\\";
        let escaped = escape(text);
        assert!(!escaped.contains(['\t', '\n', '\r']), "{escaped:?}");
        assert_eq!(unescape(&escaped), text);
    }
}
