//! `cat --group G --exec COMMAND`

use crate::harness::{Loaded, OurBroker, logferry};

#[test]
fn records_are_committed_only_after_a_script_has_read_them_all_and_succeeded() {
    let broker =
        OurBroker::start_with(&[("LOGFERRY__BROKER__GROUPS__INITIAL_REBALANCE_DELAY", "0s")]);
    broker.create_topic("t", 2, &[]);
    for partition in 0..2 {
        broker.produce(
            "t",
            partition,
            &Vec::from_iter((0..20).map(|n| n.to_string())),
        );
    }
    let run = |script: &str, more: &[&str]| -> Loaded {
        logferry()
            .args([
                "cat",
                "t",
                "-b",
                &broker.address,
                "--group=g",
                "--session-timeout=6",
                "--exec",
                script,
            ])
            .args(more)
            .output()
            .unwrap()
            .into()
    };

    run("cat; exit 3", &[])
        .expect(1)
        .says(&["exit status: 3", "the same records"]);
    run("head -n 1", &[])
        .expect(1)
        .says(&["has read only", "--count"]);
    run("cat; kill $PPID; sleep 600", &[]).expect(143);
    run("cat /dev/stdin", &[]).expect(1).says(&["`cat |`"]);
    assert_eq!(
        run("cat | cat /dev/stdin | wc -l", &["--count=9"])
            .expect(0)
            .json,
        9
    );
    assert_eq!(run("sleep 8; wc -l", &[]).expect(0).json, 31);
    run("false", &[]).expect(0);
}
