//! Checks that the number of store calls does not grow with the number of runs.

use loader_store::faulty::Call;

use super::*;
use crate::layout::MANIFEST;

const MANY: u64 = 40;

impl Bench {
    /// Returns the store calls that `work` makes.
    async fn calls_of<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Vec<Call> {
        let before = self.faults.calls().len();
        work.await.unwrap();
        self.faults.calls().split_off(before)
    }
}

fn reads_of_manifests(calls: &[Call]) -> usize {
    let is_manifest =
        |call: &&Call| call.operation == Operation::Read && call.path.name() == MANIFEST;
    calls.iter().filter(is_manifest).count()
}

#[tokio::test]
async fn finding_the_newest_run_lists_once_and_reads_one_manifest() {
    let bench = Bench::with_runs(MANY).await;
    let calls = bench.calls_of(latest_manifest(&bench.location)).await;
    // `last`, the listing, the manifest.
    assert_eq!(
        (calls.len(), reads_of_manifests(&calls)),
        (3, 1),
        "{calls:?}"
    );
}
