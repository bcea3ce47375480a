//! The .deb, the .rpm and the tarball: installed, used, upgraded and removed in throw-away root file systems.
//! Also the container image and the examples.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use test_support::{Python, Root};

use crate::harness::{assert_has, assert_success, logferry};

const UNPACK: &str = "tar -xzf /packages/*.tar.gz -C /usr/local --strip-components=1";

/// Runs the commands of the broker's and the loader's units as their user, with the packaged example.
const SERVE_AND_LOAD: &str = r#"
unit() { sed -n 's/%i/page_views/; s/^ExecStart=//p' /usr/lib/systemd/system/$1; }
service_user="setpriv --reuid logferry --regid logferry --clear-groups"
install -d -o logferry /var/lib/logferry /srv/warehouse
cp /usr/share/doc/logferry/examples/load-local.toml /etc/logferry/page_views.toml
$service_user $(unit logferry-broker.service) &
logferry topics create page_views
echo '{"user": 1}' | logferry produce page_views
$service_user $(unit logferry-load@.service) --create
kill $! && wait $!
"#;

/// Unpacks the image in the working directory, and checks its digests.
const UNPACK_IMAGE: &str = r#"
tar -xf logferry-*.image.tar
config=$(jq -r '.[0].Config' manifest.json)
layer=$(jq -r '.[0].Layers[0]' manifest.json)
echo "${config%.json} $config" | sha256sum --check
echo "$(jq -r '.rootfs.diff_ids[0] | ltrimstr("sha256:")' $config) $layer" | sha256sum --check
jq .config $config >settings.json
mkdir -m 755 root
tar -xf $layer --numeric-owner -C root
"#;

/// Runs the unpacked image as an engine does with `--read-only --tmpfs /tmp`. It needs its own namespaces.
const RUN_IMAGE: &str = r#"
setting() { jq -r "$1" settings.json; }
ip link set lo up
mount --bind root root
mount -o remount,bind,ro root
mount -t proc proc root/proc
mount -t tmpfs tmpfs root/tmp
mount -t tmpfs -o mode=755 tmpfs root/dev
mknod -m 666 root/dev/null c 1 3
mknod -m 666 root/dev/urandom c 1 9
chroot --userspec="$(setting .User)" root env -i -C "$(setting .WorkingDir)" $(setting '.Env[]') \
  ${ENTRYPOINT:-$(setting '.Entrypoint[]')} "$@"
"#;

/// Validates a Kubernetes workload, and prints the arguments of its container.
const VALIDATE_WORKLOAD: &str = r#"
import sys, kubernetes_validate, yaml
workload = yaml.safe_load(open(sys.argv[1]))
for version in ["1.33", "1.37"]:
    kubernetes_validate.validate(workload, version, strict=True)
pod = workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]
(container,) = pod["containers"]
assert {mount["name"] for mount in container["volumeMounts"]} == {volume["name"] for volume in pod["volumes"]}
print(*container["args"])
"#;

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_packages_of_the_debug_binary_are_installed_used_and_removed() {
    let packages = build(&["--fast", "--binary", env!("CARGO_BIN_EXE_logferry")]);
    check_on_debian(packages.path());
}

#[test]
#[ignore = "The release packages are built, and the demo runs on glibc 2.28. It needs micromamba. It may take up to \
            90 minutes. Run: tests/long packages"]
fn long_packages() {
    let packages = build(&[]);
    check_on_debian(packages.path());

    let root = Root::with_glibc_2_28().unwrap();
    root.add(packages.path(), "/packages").unwrap();
    assert_has(&run(&root, "/lib64/libc.so.6"), "version 2.28");
    for (unpack, binary) in [
        (UNPACK, "/usr/local/bin/logferry"),
        ("dpkg-deb -x /packages/*.deb /", "/usr/bin/logferry"),
        ("rpm2cpio /packages/*.rpm | cpio -idu", "/usr/bin/logferry"),
    ] {
        run(&root, unpack);
        check_demo(&root);
        let size = run(&root, &format!("wc -c <{binary}; rm {binary}"));
        assert!(size.trim().parse::<u64>().unwrap() <= 80_000_000, "{size}");
    }
}

#[test]
#[ignore = "The container image runs the demo as its user on a read-only root. Run: tests/long image"]
fn long_image_runs_the_demo_as_its_user_on_a_read_only_root() {
    let out = build(&[
        "--fast",
        "--image",
        "--binary",
        env!("CARGO_BIN_EXE_logferry"),
    ]);
    let isolated = |script: &str, entrypoint: &str, arguments: &[&str]| {
        let output = Command::new("unshare")
            .args(["--mount", "--net", "--pid", "--kill-child"])
            .args(["sh", "-ec", script, "sh"])
            .args(arguments)
            .env("ENTRYPOINT", entrypoint)
            .current_dir(out.path())
            .output()
            .unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    isolated(UNPACK_IMAGE, "", &[]);
    let demo = isolated(
        RUN_IMAGE,
        "",
        &["demo", "--events", "2000", "--dir", "/tmp/demo"],
    );
    assert_has(&demo, "2000 rows: every offset is there once");

    let shell = |script: &str| isolated(RUN_IMAGE, "sh", &["-ec", script]);
    assert_has(&shell("id"), "uid=10001(logferry) gid=10001(logferry)");
    assert_has(&shell("! touch file 2>&1"), "Read-only file system");
    assert_has(&shell("ldconfig -p"), "libgssapi_krb5.so.2");
    shell("grep -q CERTIFICATE /etc/ssl/certs/ca-certificates.crt");
    shell("test ! -s /etc/resolv.conf; test ! -s /etc/hostname");
    assert_eq!(shell("logferry sql 'select 6 * 7 n'"), "{\"n\":42}\n");
}

#[test]
fn kubernetes_examples_have_valid_fields_and_arguments() {
    let python =
        Python::with_packages("python-kubernetes", &["kubernetes-validate==1.37.0"]).unwrap();
    let empty = TempDir::new().unwrap();
    for kind in ["cronjob", "deployment"] {
        let file = format!(
            "{}/jobs/package/examples/kubernetes-{kind}.yaml",
            env!("CARGO_MANIFEST_DIR")
        );
        let arguments = python.run(VALIDATE_WORKLOAD, &[&file]).unwrap();
        let arguments = arguments
            .replace("/etc/logferry/", "")
            .replace("0.0.0.0:9466", "127.0.0.1:0");
        let output = logferry()
            .args(arguments.split_whitespace())
            .current_dir(empty.path())
            .output()
            .unwrap();
        // Only a valid command line gets as far as the missing job file.
        assert_has(&String::from_utf8_lossy(&output.stderr), "No such file");
    }
}

#[test]
fn the_readme_loads_resumes_and_mirrors_a_topic() {
    let readme = test_support::page("README.md");
    let (tour, _) = readme.split_once("\n## Ask anything").unwrap();
    let blocks = tour.split("```sh\n").skip(1);
    let script: String = blocks
        .filter_map(|block| block.split("```").next())
        .collect();
    let bin = TempDir::new().unwrap();
    std::fs::copy(env!("CARGO_BIN_EXE_logferry"), bin.path().join("logferry")).unwrap();
    let root = Root::bare_debian().unwrap();
    root.add(bin.path(), "/usr/local/bin").unwrap();
    let printed = run(&root, &script);
    assert_has(&printed, "run=000001: 1000 rows");
    assert_has(&printed, "healthy: every offset");
    assert_has(&printed, "run=000002: 500 rows");
    assert_has(printed.lines().last().unwrap(), "user_id");
}

#[test]
fn examples_for_remote_clusters_are_valid() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("jobs/package/examples");
    jobs::config::read_job_file(&examples.join("load-secured.toml")).unwrap();
    jobs::config::read_mirror_process(&examples.join("mirror.toml")).unwrap();
}

fn build(arguments: &[&str]) -> TempDir {
    let out = TempDir::new().unwrap();
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/jobs/package/build"));
    assert_success(
        &build
            .args(arguments)
            .arg("--out")
            .arg(out.path())
            .output()
            .unwrap(),
    );
    out
}

#[track_caller]
fn run(root: &Root, script: &str) -> String {
    root.run(script).unwrap()
}

fn check_on_debian(packages: &Path) {
    let fresh = || {
        let root = Root::debian().unwrap();
        root.add(packages, "/packages").unwrap();
        root
    };
    check_life_cycle(&fresh(), "dpkg -i /packages/*.deb", "dpkg --purge logferry");
    // Debian's rpm database does not know the installed C library.
    let install = "rpm -U --force-debian --nodeps --replacepkgs /packages/*.rpm";
    check_life_cycle(&fresh(), install, "rpm -e --force-debian logferry");

    let root = fresh();
    run(&root, "cd /packages; sha256sum --check SHA256SUMS");
    run(&root, UNPACK);
    check_contents(&root, "/usr/local");
    run(
        &root,
        "tar -tzf /packages/*.tar.gz | sed 's|^[^/]*|/usr/local|' | xargs rm",
    );
    assert_eq!(run(&root, "find /usr -path '*logferry*' -type f"), "");
}

fn check_life_cycle(root: &Root, install: &str, remove: &str) {
    let enabled = || {
        run(root, "find /etc/systemd -name 'logferry*'")
            .lines()
            .count()
    };
    run(root, install);
    assert_eq!(enabled(), 0, "installing must enable nothing");
    check_contents(root, "/usr");
    assert_has(&run(root, SERVE_AND_LOAD), "run=000001: 1 row");

    run(
        root,
        "systemctl enable logferry-broker logferry-load@a.timer logferry-maintain@a.timer logferry-mirror@b logferry-continuous@c",
    );
    run(root, "echo '# edited' >>/etc/logferry/broker.toml");
    run(root, install);
    assert_eq!(enabled(), 5, "an upgrade must keep units enabled");
    assert_has(&run(root, "cat /etc/logferry/broker.toml"), "# edited");

    let own_files = "find /var/lib/logferry /srv /etc/logferry -type f | sort | xargs md5sum";
    let before = run(root, own_files);
    run(root, remove);
    assert_eq!(run(root, "find /usr -name '*logferry*'"), "");
    assert_eq!(enabled(), 0, "removal must disable the units");
    assert_eq!(
        run(root, own_files),
        before,
        "removal must keep data and settings"
    );
}

fn check_contents(root: &Root, prefix: &str) {
    check_demo(root);
    assert_has(&run(root, "man logferry-load"), "--accept-gap");
    let units = "logferry-broker.service logferry-load@a.service logferry-load@a.timer logferry-maintain@a.service logferry-maintain@a.timer logferry-mirror@b.service logferry-continuous@c.service";
    assert_eq!(
        run(root, &format!("systemd-analyze verify {units} 2>&1")),
        ""
    );
    let complete = format!(
        "bash -c '. {prefix}/share/bash-completion/completions/logferry
         COMP_WORDS=(logferry load --dr) COMP_CWORD=2; _logferry logferry --dr load; echo $COMPREPLY'"
    );
    assert_eq!(run(root, &complete), "--dry-run\n");
    let doc = format!("{prefix}/share/doc/logferry");
    run(
        root,
        &format!("logferry docs install | cmp - {doc}/docs/guides/install.md"),
    );
    for library in ["zstd-sys", "datafusion"] {
        run(root, &format!("grep '^{library} ' {doc}/copyright"));
    }
}

fn check_demo(root: &Root) {
    let printed = run(root, "logferry demo --events 2000 --dir $(mktemp -d)");
    assert_has(&printed, "2000 rows: every offset is there once");
    assert_eq!(run(root, "logferry sql 'select 6 * 7 n'"), "{\"n\":42}\n");
}
