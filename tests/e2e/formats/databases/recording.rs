//! Real events in a file, for the tests that have no database.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{OurBroker, assert_success};

/// The name of a compressed file with lines of `TOPIC|KEY|VALUE`.
pub(super) struct Recording(pub(super) &'static str);

impl Recording {
    fn path(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/e2e/formats/databases")
            .join(self.0)
    }

    /// Records the first events of each topic, if `LOGFERRY_TEST_REWRITE` is set.
    pub(super) fn rewrite(&self, broker: &OurBroker, topics: &[impl AsRef<str>]) {
        if std::env::var_os("LOGFERRY_TEST_REWRITE").is_none() {
            return;
        }
        let read = |topic: &str| {
            let mut kcat = Command::new("kcat");
            kcat.args(["-Ceq", "-c12", "-f%T %t|%k|%s\n", "-b", &broker.address]);
            String::from_utf8(kcat.args(["-t", topic]).output().unwrap().stdout).unwrap()
        };
        let text = String::from_iter(topics.iter().map(|topic| read(topic.as_ref())));
        let mut lines = Vec::from_iter(
            text.split_inclusive('\n')
                .map(|line| line.split_once(' ').unwrap()),
        );
        lines.sort_by_key(|(timestamp, _)| *timestamp);

        let plain = self.path().with_extension("");
        let lines = String::from_iter(lines.iter().map(|(_, line)| *line));
        fs::write(&plain, lines).unwrap();
        let mut gzip = Command::new("gzip");
        assert_success(&gzip.arg("-9nf").arg(plain).output().unwrap());
    }

    /// Returns the lines of `KEY|VALUE` of a topic.
    pub(super) fn events(&self, topic: &str) -> Vec<String> {
        let output = Command::new("zcat").arg(self.path()).output().unwrap();
        let (text, prefix) = (
            String::from_utf8(output.stdout).unwrap(),
            format!("{topic}|"),
        );
        text.lines()
            .filter_map(|line| Some(line.strip_prefix(&prefix)?.to_owned()))
            .collect()
    }

    /// Creates some topics with all their events.
    pub(super) fn replay(&self, broker: &OurBroker, topics: &[&str]) {
        for topic in topics {
            broker.create_topic(topic, 1, &[]);
            broker.add_keyed_to(topic, 0, &self.events(topic));
        }
    }
}
