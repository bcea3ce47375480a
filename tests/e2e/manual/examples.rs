//! The examples at the end of each command's `--help`, run as they are printed.
//!
//! A scene is a shell script in which a line `@ COMMAND` stands for that command's examples. Any text from ` &` or ` |` on
//! is added to each of them. Ports from 9092 on, and 8081, are replaced by free ones.

use std::collections::BTreeSet;

use super::guides::{Shell, with_ports};
use crate::harness::logferry;

/// Every scene begins with these lines.
const BEGINNING: &str = r#"
export LOGFERRY_BROKERS=127.0.0.1:9092
retry() { for _ in $(seq 300); do "$@" && return; sleep 0.1; done; return 1; }
says() { tee said; grep -c "$1" said; }
echo secret-word > password.txt
seq -f '{"event": "click", "user_id": %g}' 100 > views.jsonl
"#;

const DATASETS: &str = r#"
@ demo
@ docs
@ completions
@ broker &
retry logferry topics
@ topics create
logferry produce views --file views.jsonl --audit --time "$(date -u -d yesterday +%F)T12:00:00Z"
@ init
@ check
@ load
@ wait
logferry produce views --file views.jsonl --audit
@ load task
logferry load views.toml | says run=000002
@ audit || [ $? = 76 ]
@ files | says run=000002
@ history
@ locations
@ schema
@ verify
@ sql
@ bench
@ convert
@ maintain
@ status
@ rewind
@ retry
sed -i '/"user_id"/s/int64/float64/' views.toml
@ fix
@ erase
@ prune
printf '[completeness]\ngrace = "1m"\n[export]\npath = "hours/{year}-{month}-{day}T{hour}"\n' >> views.toml
@ export
logferry init views --format raw --dataset warehouse/raw --output raw.toml && logferry load raw.toml --create
@ restore
"#;

const TOPICS: &str = r#"
@ broker &
retry logferry topics
@ topics create
logferry topics create copies
@ produce
@ cat | says click
@ splits | says click
@ topics
@ topics list
@ topics describe
@ topics grow
@ topics config
@ topics delete
@ groups reset
@ groups
@ groups list
@ groups lag
@ groups delete
{ cat views.jsonl; sleep 600; } | logferry produce views --transactional --transactional-id payments &
is_open() { logferry transactions | grep payments; }; retry is_open
@ transactions
@ transactions list
@ transactions hanging
@ transactions abort |& says 'does not hang\|no open transaction'
@ transactions terminate
@ registry &
echo '"long"' > order.avsc && logferry topics create orders
retry logferry subjects --registry http://127.0.0.1:8081
echo 7 | logferry produce orders --schema order.avsc --registry http://127.0.0.1:8081
@ subjects
@ subjects list
@ subjects show
@ subjects check
"#;

const ACCESS: &str = r#"
@ broker user
printf '[sasl]\nmechanism = "SCRAM-SHA-512"\nusername = "admin"\npassword = "secret"\n' > admin.toml
printf '[broker]\nprotocol = "sasl_plaintext"\nsasl.mechanisms = ["SCRAM-SHA-512"]\nsasl.users.admin = "secret"\n' > broker.toml
printf 'acls = { enabled = true, super_users = ["User:admin"] }\n' >> broker.toml
logferry broker --config broker.toml --listen 127.0.0.1:9092 &
retry logferry topics --client-config admin.toml
@ users
@ acls
@ quotas
export LOGFERRY_CLIENT_CONFIG=admin.toml
@ users set
@ users list | says alice
@ acls add
@ acls list | says web.
@ acls remove
@ quotas set
@ quotas list | says alice
@ quotas remove
@ users delete
"#;

const MIRROR: &str = r#"
@ broker &
logferry broker --data-dir copies --listen 127.0.0.1:9093 &
retry logferry topics create views && logferry produce views --file views.jsonl
printf 'target.brokers = ["127.0.0.1:9093"]\nadmin.listen = "127.0.0.1:9094"\n' > mirror.toml
printf '[[mirror]]\nbrokers = ["127.0.0.1:9092"]\ntopics = ["views"]\n' >> mirror.toml
retry logferry topics --brokers 127.0.0.1:9093
@ mirror check
@ mirror &
has_all() { logferry mirror status mirror.toml | grep 'following, 0 records behind, next offset 100'; }; retry has_all
@ mirror status
@ mirror list
@ mirror verify
logferry mirror verify views --source 127.0.0.1:9092 |& says 'are the same cluster'
@ mirror pause
@ mirror resume
@ mirror promote
@ mirror recover
@ mirror demote
"#;

const CLUSTER: &str = r#"
@ broker &
retry logferry topics create views && kill $! && wait $!
member() { printf '[broker]\nnode_id = %s\nlisten = "%s"\ndata_dir = "%s"\ncluster = { zookeeper = "ZOOKEEPER", replication_factor = 1 }\n' "$@"; }
member 1 127.0.0.1:9092 data > broker.toml; member 2 127.0.0.1:9093 two > two.toml; member 3 127.0.0.1:9094 three > three.toml
@ cluster join
for file in broker two three; do logferry broker --config $file.toml & done
has_all() { logferry cluster status --json | jq -e '.brokers | length == 3'; }; retry has_all
retry logferry cluster status
@ cluster
@ cluster status
@ cluster replicas
@ cluster elect |& says 'leads views-0 already'
@ cluster reassign
retry logferry cluster status
@ cluster rebalance
@ cluster drain
"#;

#[test]
fn every_command_has_examples_and_a_scene_runs_them() {
    let scenes = [DATASETS, TOPICS, ACCESS, MIRROR, CLUSTER].concat();
    let played: BTreeSet<_> = scenes
        .lines()
        .filter_map(placeholder)
        .map(|(name, _)| format!("logferry-{}.1", name.replace(' ', "-")))
        .collect();

    // Each command has a man page.
    let dir = tempfile::tempdir().unwrap();
    let written = logferry().args(["docs", "--man"]).arg(dir.path()).status();
    assert!(written.unwrap().success());
    let pages = std::fs::read_dir(dir.path()).unwrap();
    let mut commands =
        BTreeSet::from_iter(pages.map(|page| page.unwrap().file_name().into_string().unwrap()));
    commands.remove("logferry.1");
    assert_eq!(played, commands);
}

#[test]
fn the_page_of_commands_lists_every_command() {
    let page = test_support::page("docs/reference/commands.md");
    let scenes = [DATASETS, TOPICS, ACCESS, MIRROR, CLUSTER].concat();
    for (name, _) in scenes.lines().filter_map(placeholder) {
        let command = name.split(' ').next().unwrap();
        assert!(page.contains(&format!("`{command}`")), "{command}");
    }
}

#[test]
fn the_examples_for_datasets_work() {
    play(DATASETS);
}

#[test]
fn the_examples_for_topics_groups_and_schemas_work() {
    play(TOPICS);
}

#[test]
fn the_examples_for_access_control_work() {
    play(ACCESS);
}

#[test]
fn the_examples_for_mirrors_work() {
    play(MIRROR);
}

#[test]
fn the_examples_for_a_cluster_work() {
    let chroot = test_support::random_topic("examples");
    let zookeeper = format!("{}/{chroot}", test_support::zookeeper().address());
    play(&CLUSTER.replace("ZOOKEEPER", &zookeeper));
}

fn play(scene: &str) {
    let mut commands = Vec::new();
    for line in BEGINNING
        .lines()
        .chain(scene.lines())
        .filter(|line| !line.is_empty())
    {
        match placeholder(line) {
            Some((name, end)) => {
                commands.extend(examples(name).into_iter().map(|example| example + end));
            }
            None => commands.push(line.to_owned()),
        }
    }

    let ports = test_support::free_ports(4).unwrap();
    let commands = commands
        .iter()
        .map(|command| with_ports(&command.replace(":8081", ":9095"), 9092, &ports));
    Shell::new().run(&Vec::from_iter(commands));
}

/// Returns the command that a line of a scene stands for, and the text that follows each of its examples.
fn placeholder(line: &str) -> Option<(&str, &str)> {
    let line = line.strip_prefix("@ ")?;
    Some(line.split_at(line.find(['&', '|']).map_or(line.len(), |at| at - 1)))
}

fn examples(command: &str) -> Vec<String> {
    let help = logferry()
        .args(command.split(' '))
        .arg("--help")
        .output()
        .unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let (_, examples) = help.split_once("\nExamples:\n").expect(command);

    let lines = examples
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'));
    let examples = Vec::from_iter(lines.map(str::to_owned));
    assert!((1..=2).contains(&examples.len()), "{help}");
    examples
}
