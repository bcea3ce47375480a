//! The .deb, the .rpm and the tarball: installed, used, upgraded and removed in throw-away root file systems.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use test_support::Root;

use crate::harness::{assert_has, assert_success};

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

#[test]
fn packages_are_installed_used_and_removed() {
    let packages = build(&["--fast", "--binary", env!("CARGO_BIN_EXE_logferry")]);
    check_on_debian(packages.path());
}

#[test]
#[ignore = "builds a release, and needs micromamba: tests/long packages"]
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
fn the_readme_loads_resumes_and_mirrors_a_topic() {
    let readme = include_str!("../../../README.md");
    let (tour, _) = readme.split_once("\n## Ask anything").unwrap();
    let blocks = tour.split("```sh\n").skip(1);
    let script: String = blocks
        .filter_map(|block| block.split("```").next())
        .collect();
    let bin = TempDir::new().unwrap();
    std::fs::copy(env!("CARGO_BIN_EXE_logferry"), bin.path().join("logferry")).unwrap();
    let root = Root::debian().unwrap();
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
        "systemctl enable logferry-broker logferry-load@a.timer logferry-maintain@a.timer logferry-mirror@b",
    );
    run(root, "echo '# edited' >>/etc/logferry/broker.toml");
    run(root, install);
    assert_eq!(enabled(), 4, "an upgrade must keep units enabled");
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
    let units = "logferry-broker.service logferry-load@a.service logferry-load@a.timer logferry-maintain@a.service logferry-maintain@a.timer logferry-mirror@b.service";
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
