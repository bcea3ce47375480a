//! A reader that watches a dataset while loads change it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use serde_json::Value;

use super::{files_below, list, pause};

/// Polls a dataset while other processes change it, and checks that only complete runs are visible (I3).
pub(crate) struct Reader {
    stop: std::sync::Arc<std::sync::atomic::AtomicBool>,
    thread: thread::JoinHandle<u64>,
}

impl Reader {
    pub(crate) fn start(dataset: &str) -> Self {
        let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
        let (flag, root) = (std::sync::Arc::clone(&stop), PathBuf::from(dataset));
        let thread = thread::spawn(move || {
            let mut looks = 0;
            while !flag.load(std::sync::atomic::Ordering::Relaxed) {
                for run in list(&root).iter().filter(|name| name.starts_with("run=")) {
                    check_whole(&root.join(run));
                }
                looks += 1;
                pause(Duration::from_millis(5));
            }
            looks
        });
        Self { stop, thread }
    }

    /// Stops the reader. Panics if it saw an incomplete run or never polled.
    pub(crate) fn finish(self) {
        self.stop.store(true, std::sync::atomic::Ordering::Relaxed);
        let looks = self.thread.join().unwrap();
        assert!(looks > 0, "the reader never looked");
    }
}

/// Asserts that a published run has its manifest and exactly the listed files, with the listed lengths. A
/// pruned or rewound run is exempt, but must be marked before any of its data is deleted.
fn check_whole(run: &Path) {
    if let Err(problem) = look_at(run) {
        let has = |marker| run.join(marker).try_exists().unwrap();
        assert!(has("_pruned.json") || has("_rewound.json"), "{problem}");
    }
}

fn look_at(run: &Path) -> Result<(), String> {
    let text = fs::read_to_string(run.join("_manifest.json"))
        .unwrap_or_else(|error| panic!("{} has no manifest: {error}", run.display()));
    let manifest: Value = serde_json::from_str(&text).unwrap();
    let mut expected = BTreeSet::from([run.join("_manifest.json"), run.join("_SUCCESS")]);
    for file in manifest["body"]["files"].as_array().unwrap() {
        let path = run.join(file["path"].as_str().unwrap());
        let found = fs::metadata(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        assert_eq!(
            Some(found.len()),
            file["bytes"].as_u64(),
            "{}",
            path.display()
        );
        expected.insert(path);
    }
    let found = BTreeSet::from_iter(files_below(run));
    match found == expected {
        true => Ok(()),
        false => Err(format!("{found:?} is not {expected:?}")),
    }
}
