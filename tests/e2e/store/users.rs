//! A command that root or another user runs by hand leaves nothing that stops the owner's scheduled commands.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, events, files_below, logferry,
};

const OWNER: u32 = 65_534;
const COLLEAGUE: u32 = 65_533;

/// A job in a directory of [`OWNER`], who has loaded one run.
struct Owned {
    broker: OurBroker,
    job: Job,
}

impl Owned {
    fn new(more: &str) -> Self {
        let broker = OurBroker::holding(&events(0, 5, 100));
        let job = Job::new(&broker.address, "t", more);
        chown(job.dir.path(), Some(OWNER), Some(OWNER)).unwrap();
        fs::set_permissions(job.dir.path(), Permissions::from_mode(0o755)).unwrap();

        let owned = Self { broker, job };
        owned.run_as(OWNER, "load --create").expect(0);
        owned
    }

    fn add(&self) {
        self.broker.add(&events(0, 5, 100));
    }

    /// Other users may have no access to the build directory, so they inherit the open binary.
    fn run_as(&self, user: u32, line: &str) -> Loaded {
        let (command, arguments) = line.split_once(' ').unwrap_or((line, ""));
        let script = format!(
            "exec setpriv --reuid={user} --regid={user} --clear-groups /proc/self/fd/3 {command} \"$1\" {arguments} 3<\"$0\""
        );
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script])
            .arg(logferry().get_program())
            .arg(&self.job.file);
        let output = shell.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut result = Loaded::from(output);
        result.stderr += &printed;
        result
    }

    fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.job.dataset);
        assert_success(&shell.output().unwrap());
    }
}

#[test]
fn root_acts_as_the_owner_of_a_local_dataset() {
    for (more, cleanup) in [
        ("", "prune --keep-runs=1"),
        ("[iceberg]\nmin_age = '0s'\n", "maintain --snapshot-age=0s"),
    ] {
        let owned = Owned::new(more);
        for by_hand in [
            "load --plan-only",
            "load",
            "erase --field=n --value=1 --execute",
        ] {
            owned.add();
            owned.run_as(0, by_hand).expect(0);
            owned.add();
            assert!(
                !owned
                    .run_as(OWNER, "load")
                    .expect(0)
                    .stderr
                    .contains("warning")
            );
        }
        owned.run_as(OWNER, cleanup).expect(0);
        owned.run_as(OWNER, "verify").expect(0);
        for file in files_below(Path::new(&owned.job.dataset)) {
            assert_eq!(file.metadata().unwrap().uid(), OWNER, "{}", file.display());
        }
    }
}

#[test]
fn what_root_left_with_an_earlier_release_blocks_no_load_and_fails_the_check() {
    let owned = Owned::new("");
    owned.add();
    owned.run_as(0, "load --plan-only").expect(0);
    owned.shell("chown -R 0:0 .logferry/staging/*");
    owned.run_as(OWNER, "load").expect(0);
    owned
        .run_as(OWNER, "erase --field=n --value=1 --execute")
        .expect(76);

    owned.shell("chown -R 0:0 run=000001");
    owned
        .run_as(OWNER, "prune --keep-runs=1")
        .expect(69)
        .says(&["chown -R"]);
    let check = owned.run_as(OWNER, "check").expect(2);
    assert_has(&check.stderr, "cannot remove 2 runs");
    assert_has(&check.stderr, "chown -R");

    owned.shell(&format!("chown -R {OWNER} ."));
    for line in ["check", "load", "prune --keep-runs=1"] {
        assert!(
            !owned
                .run_as(OWNER, line)
                .expect(0)
                .stderr
                .contains("warning: ")
        );
    }
    assert_eq!(owned.job.staging(), [""; 0]);
}

#[test]
fn a_colleague_is_stopped_unless_the_owner_can_remove_the_colleagues_files() {
    let owned = Owned::new("");
    owned.add();
    owned.shell("chmod -R a+rwX .");
    let before = files_below(Path::new(&owned.job.dataset));
    for line in [
        "load",
        "load --plan-only",
        "rewind --to=0",
        "prune --keep-runs=1",
    ] {
        let refused = owned.run_as(COLLEAGUE, line).expect(2);
        refused.says(&["belongs to uid 65534", "sudo -u"]);
    }
    assert_eq!(files_below(Path::new(&owned.job.dataset)), before);

    // A user whose loads an earlier release has accepted goes on.
    owned.shell(&format!("chown -R {COLLEAGUE} run=000001"));
    owned.run_as(COLLEAGUE, "load").expect(0);
}

#[test]
fn the_superuser_of_hdfs_is_stopped_unless_the_umask_shares_its_files() {
    let (hdfs, broker) = (test_support::hdfs(), OurBroker::holding(&events(0, 5, 100)));
    let mut job = Job::on_hdfs(&broker.address, "t", "");
    hdfs.dfs(&["-mkdir", &job.dataset]).unwrap();
    hdfs.dfs(&["-chown", "etl", &job.dataset]).unwrap();
    job.set("HADOOP_USER_NAME", "etl");
    job.load().expect(0);
    let as_superuser = |command: &str| {
        let mut command = job.command(command);
        command.env_remove("HADOOP_USER_NAME");
        command
    };

    broker.add(&events(5, 10, 100));
    for (name, more) in [
        ("load", &[][..]),
        ("load", &["--plan-only"]),
        ("prune", &["--keep-runs=1"]),
    ] {
        let refused = Loaded::from(as_superuser(name).args(more).output().unwrap());
        refused
            .expect(2)
            .says(&["belongs to etl", "HADOOP_USER_NAME"]);
    }
    assert_eq!(job.status()["failure"], serde_json::Value::Null);
    job.load().expect(0);

    broker.add(&events(10, 15, 100));
    let sharing = hdfs
        .conf_dir_with(&[("fs.permissions.umask-mode", "000")])
        .unwrap();
    assert_success(
        &as_superuser("load")
            .env("HADOOP_CONF_DIR", sharing)
            .output()
            .unwrap(),
    );
    broker.add(&events(15, 20, 100));
    job.load().expect(0);
    job.prints("prune", &["--keep-runs=1"]);
}

#[test]
fn root_leaves_the_metrics_and_the_state_of_the_audit_to_their_usual_writer() {
    let open = tempfile::TempDir::new().unwrap();
    fs::set_permissions(open.path(), Permissions::from_mode(0o1777)).unwrap();
    let owned = Owned::new(&format!(
        "[metrics]\nfile = '{}/load.prom'\n",
        open.path().display()
    ));
    let audit = format!(
        "audit --state {}/state/audit",
        owned.job.dir.path().display()
    );
    for user in [0, OWNER] {
        owned.run_as(user, "load").expect(0);
        // No producer has sent counts, so nothing can be proved.
        owned.run_as(user, &audit).expect(65);
    }
}

#[test]
fn a_dataset_of_root_that_is_open_to_a_group_stays_so() {
    let owned = Owned::new("");
    owned.shell(&format!("chown -R 0:{COLLEAGUE} . && chmod -R g+w ."));
    for user in [0, COLLEAGUE] {
        owned.add();
        owned.run_as(user, "load").expect(0);
    }
    let pruned = owned.run_as(COLLEAGUE, "prune --keep-runs=1").expect(0);
    assert_has(&pruned.stderr, "2 runs");
}
