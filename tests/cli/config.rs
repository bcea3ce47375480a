//! Configuration files and variables as people write them.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Output;

use tempfile::TempDir;
use test_support::Authority;

use crate::{Broker, ends, logferry, write};

/// Runs a broker on an occupied port, so that it exits with 69 if it accepts its configuration.
fn try_broker(text: &str, variables: &[(&str, &str)]) -> Output {
    let dir = TempDir::new().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = logferry();
    command.args([
        "broker",
        "--config",
        &write(dir.path(), "broker.toml", text),
    ]);
    command.args(["--listen", &taken.local_addr().unwrap().to_string()]);
    command.arg("--data-dir").arg(dir.path().join("data"));
    command.envs(variables.iter().copied()).output().unwrap()
}

/// Loads `t` with a minimal job file, with `more` appended to `[source]`.
pub(crate) fn load(broker: &Broker, more: &str, variables: &[(&str, &str)]) -> Output {
    let (dir, address) = (broker.dir.path(), &broker.address);
    let dataset = dir.join("dataset");
    let text = format!(
        "[output]\ndataset = {dataset:?}\n[source]\nbrokers = [{address:?}]\ntopics = ['t']\n{more}"
    );
    let mut command = logferry();
    command.args(["load", "--create", &write(dir, "job.toml", text)]);
    command.envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn a_size_with_a_single_letter_is_binary() {
    let broker = Broker::start_with("segment_bytes = '512m'");
    broker.ok(&["topics", "create", "t"]);
    let settings = broker.ok(&["topics", "config", "t"]);
    assert!(settings.contains("segment.bytes=536870912\n"), "{settings}");
}

#[test]
fn a_load_warns_of_variables_that_it_does_not_read() {
    let broker = Broker::with_topic(&[]);
    broker.produce("{\"a\":1}", "");
    let strange = [
        "LOGFERRY_JOB_OUTPUT_DATASET",
        "LOGFERRY__JOB_NAME",
        "LOGFERRY__ENGINE__MEMORY",
    ];
    let mut variables = strange.map(|name| (name, "hunter2")).to_vec();
    variables.push(("LOGFERRY__JOB__ENGINE__THREADS", "1"));
    let said = ends(&load(&broker, "", &variables), 0, &strange);
    assert!(
        !said.contains("THREADS") && !said.contains("hunter2"),
        "{said}"
    );
}

#[test]
fn a_time_in_a_job_file_needs_no_quotes() {
    let broker = Broker::with_topic(&[]);
    broker.produce("{\"a\":1}", "");
    ends(&load(&broker, "start = 2020-01-01T00:00:00Z", &[]), 0, &[]);
}

#[test]
fn messages_use_the_users_words_and_show_invisible_characters() {
    let broker = Broker::start();
    let more = "tls = true\n\"start\u{200b}\" = 'latest'\n[engine]\nthreads = -1\nattempts = '3'\nspill_dir = {}\n[grouping]\nmax_past = 30";
    ends(
        &load(&broker, more, &[]),
        2,
        &[
            "threads: the value is -1, but it must be a whole number, 0 or more",
            "spill_dir: the value is a table, but it must be a path in quotes",
            "attempts: the value is the text \"3\"; write the number without quotes",
            "max_past: the value is 30, but it must be a duration with its unit",
            "tls: the value is true, but it must be a table",
            r"source.start\u{200b}: unknown key",
        ],
    );
    ends(
        &load(&broker, "start\u{a0}= 'latest'", &[]),
        2,
        &["line 6, column 6", r"\u{a0}"],
    );
    ends(
        &load(&broker, "allow_holes = true \u{a0}", &[]),
        2,
        &[r"\u{a0}"],
    );
    ends(&load(&broker, "```", &[]), 2, &["code fence"]);
    ends(&broker.run(&["cat", "t\u{200b}"]), 2, &[r"`t\u{200b}`"]);
    ends(
        &broker.run(&["cat", "t", "--count", "1\u{a0}"]),
        2,
        &[r"1\u{a0}"],
    );
}

#[test]
fn a_common_slip_in_toml_is_named() {
    let broker = Broker::start();
    for (line, said) in [
        ("lag_group = test", "text needs quotes"),
        ("lag_group = nightly", "text needs quotes"),
        ("topics = ['u']", "duplicate key `topics`"),
        (r#"lag_group = "\d""#, "needs 'single quotes'"),
    ] {
        ends(&load(&broker, line, &[]), 2, &[said]);
    }
}

#[test]
fn a_malformed_table_is_refused_even_if_a_flag_sets_one_of_its_keys() {
    let cut = [("LOGFERRY__BROKER", "{protocol=\"ssl\"")];
    ends(
        &try_broker("", &cut),
        2,
        &["LOGFERRY__BROKER: cannot be read as a table"],
    );
    ends(
        &try_broker("[[broker]]\nprotocol = 'ssl'", &[]),
        2,
        &["broker.toml: broker: the value is a list"],
    );
    let groups = [
        ("LOGFERRY__BROKER__GROUPS", "{max_members=1"),
        ("LOGFERRY__BROKER__GROUPS__MAX_MEMBERS", "2"),
    ];
    ends(&try_broker("", &groups), 2, &["LOGFERRY__BROKER__GROUPS: "]);
    ends(
        &try_broker("", &[("LOGFERRY__BROKER", "{node_id=2}")]),
        69,
        &["cannot listen"],
    );
}

#[test]
fn a_value_that_may_hold_a_password_is_not_repeated() {
    for value in [
        r#"[{brokers=[], sasl={password="hunter2"}]"#,
        r#"password="hunter2""#,
        r#"[{brokers=[], sasl={mechanism="hunter2"}}]"#,
        r#"[{brokers=[], sync_configs=yes password="hunter2"}]"#,
        r#"[{brokers=[], start=latest password="hunter2"}]"#,
    ] {
        let said = ends(
            &try_broker("", &[("LOGFERRY__MIRROR", value)]),
            2,
            &["LOGFERRY__MIRROR: "],
        );
        assert!(!said.contains("hunter2"), "{said}");
    }
}

#[test]
fn a_huge_file_is_refused_by_its_size_and_mistakes_are_listed_up_to_a_limit() {
    let broker = Broker::start();
    let keys = |count| {
        (0..count)
            .map(|n| format!("key{n} = 1\n"))
            .collect::<String>()
    };
    let said = ends(
        &load(&broker, &keys(10_000), &[]),
        2,
        &["only the first 50 mistakes are shown"],
    );
    assert_eq!(said.matches("unknown key").count(), 50);
    ends(
        &load(&broker, &keys(700_000), &[]),
        2,
        &["job.toml", "limit of 4 MiB"],
    );
}

const WITH_ALICE: &str = "protocol = 'sasl_plaintext'\n[broker.sasl.users]\nalice = 'hunter2'";
const AS_ALICE: &str = "[sasl]\nmechanism = 'SCRAM-SHA-256'\nusername = 'alice'";

#[test]
fn a_client_file_with_a_password_that_others_can_read_gets_a_warning() {
    let broker = Broker::start_with(WITH_ALICE);
    for (line, mode, warns) in [
        ("password = 'hunter2'", 0o644, true),
        ("password = 'hunter2'", 0o600, false),
        ("password_env = 'LOGFERRY_SECRET'", 0o644, false),
    ] {
        let file = write(
            broker.dir.path(),
            "my client.toml",
            format!("{AS_ALICE}\n{line}"),
        );
        fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
        let mut command = logferry();
        command.args([
            "topics",
            "--json",
            "--brokers",
            &broker.address,
            "--client-config",
            &file,
        ]);
        command.envs(
            line.contains("_env")
                .then_some(("LOGFERRY_SECRET", "hunter2")),
        );
        let said = ends(&command.output().unwrap(), 0, &[]);
        assert_eq!(
            said.contains(&format!("chmod 600 '{file}'")),
            warns,
            "{said}"
        );
        assert_eq!(said.is_empty(), !warns, "{said}");
    }
}

#[test]
fn a_password_file_may_begin_with_a_byte_order_mark() {
    let broker = Broker::start_with(WITH_ALICE);
    let password = write(broker.dir.path(), "password", "\u{feff}hunter2\r\n");
    let file = write(
        broker.dir.path(),
        "client.toml",
        format!("\u{feff}{AS_ALICE}\npassword_file = {password:?}"),
    );
    ends(&broker.run(&["topics", "--client-config", &file]), 0, &[]);
}

#[test]
fn a_client_reads_pem_files_that_are_joined_or_have_a_byte_order_mark() {
    let dir = TempDir::new().unwrap();
    let [other, ours] = ["other", "ours"].map(|name| Authority::new(dir.path(), name).unwrap());
    let (host, client) = (
        ours.host("broker", &["127.0.0.1"]).unwrap(),
        ours.client("client").unwrap(),
    );
    let broker = Broker::start_with(&format!(
        "protocol = 'ssl'\n[broker.tls]\ncertificate_file = {:?}\nkey_file = {:?}\n\
         client_ca_file = {:?}\nclient_auth = 'required'",
        host.certificate_file,
        host.key_file,
        ours.ca_file()
    ));
    for mark in ["", "\u{feff}"] {
        let saved = |file: &Path| format!("{mark}{}", fs::read_to_string(file).unwrap().trim_end());
        let authorities = write(
            dir.path(),
            "both.pem",
            saved(&other.ca_file()) + &saved(&ours.ca_file()),
        );
        let [certificate, key] = [
            ("c.pem", &client.certificate_file),
            ("k.pem", &client.key_file),
        ]
        .map(|(name, file)| write(dir.path(), name, saved(file)));
        let text = format!(
            "[tls]\nca_file = {authorities:?}\ncertificate_file = {certificate:?}\nkey_file = {key:?}"
        );
        let file = write(dir.path(), "client.toml", text);
        ends(&broker.run(&["topics", "--client-config", &file]), 0, &[]);
    }
}
