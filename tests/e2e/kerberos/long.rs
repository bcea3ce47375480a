//! The cases that need minutes or a cluster of their own: `tests/long kerberos`.

use std::time::{Duration, Instant};

use test_support::{HdfsNode, Kdc, Kms};

use super::{Network, ROWS, Secure, hadoop, is_refused, loads, text};
use crate::harness::{Loaded, asleep_at, assert_has, events, pause, produce, spawn, wait, wake};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
#[ignore = "A load runs for six minutes on tickets that last two. Run: tests/long kerberos_renewal"]
fn long_kerberos_renewal() {
    const TASKS: u64 = 36;
    let mut secure = Secure::start(Kdc::start_with_lifetime(2 * MINUTE).unwrap(), true, &[]);
    secure
        .broker
        .create_topic("slow", i32::try_from(TASKS).unwrap(), &[]);
    for partition in 0..TASKS {
        let only = ["--partition", &partition.to_string()];
        assert!(
            produce(&secure.broker.address, "slow", &only, &events(0, ROWS, 500))
                .status
                .success()
        );
    }
    let slowly = "[limits]\ntask_bytes = '16KiB'\n[engine]\nthreads = 1\n";
    let mut job = secure.job(&(hadoop(&secure.kdc.keytab("alice"), "") + slowly));
    job.edit("[\"t\"]", "[\"slow\"]");
    let network = Network::between(&mut job, &secure.hdfs);
    let mut command = job.load_command(&[]);
    command.env("FAILPOINTS", format!("task.started={TASKS}*sleep(10000)"));
    let (load, begun) = (spawn(command), Instant::now());
    for half_minute in 1..12 {
        pause(MINUTE / 2);
        if half_minute == 6 {
            secure
                .hdfs
                .tool("haadmin", &["-transitionToStandby", "nn1"])
                .unwrap();
            secure.hdfs.activate(HdfsNode::Second).unwrap();
        } else {
            network.cut();
        }
    }
    Loaded::from(wait(load, 15 * MINUTE)).expect(0);
    let (took, tickets) = (begun.elapsed(), secure.kdc.logins("alice").unwrap());
    println!(
        "a load of {took:.0?} with one failover and ten cuts used {tickets} tickets of 2 minutes"
    );
    assert!(tickets >= 3);
    assert_eq!(job.rows(), TASKS * ROWS);
}

#[test]
#[ignore = "A load writes to a secure name service with two NameNodes. Run: tests/long kerberos_name_service"]
fn long_kerberos_name_service() {
    let mut secure = Secure::start(Kdc::start().unwrap(), true, &[]);
    secure.load_by_token("java");
    secure
        .hdfs
        .tool("haadmin", &["-transitionToStandby", "nn1"])
        .unwrap();
    secure.hdfs.activate(HdfsNode::Second).unwrap();
    secure.load_by_token("protobuf");
    is_refused(&secure.job(""), 69, &["there is no Kerberos ticket"]);
    for key in [
        "hadoop.security.authentication",
        "dfs.data.transfer.protection",
    ] {
        let mut job = secure.job_of("alice");
        job.set(
            "HADOOP_CONF_DIR",
            text(&secure.hdfs.conf_dir_with(&[(key, "")]).unwrap()),
        );
        is_refused(&job, 69, &[key]);
    }
    let job = secure.job_of("brief");
    secure.load_through_an_outage_of_the_kdc(job);
    let mut job = secure.job("");
    job.set("KRB5_CLIENT_KTNAME", text(&secure.kdc.keytab("brief")));
    secure.load_through_an_outage_of_the_kdc(job);
    secure.hdfs.pause(HdfsNode::NameNode).unwrap();
    loads(&secure.job_of("alice"));
}

#[test]
#[ignore = "A load writes to HDFS at each level of protection. Run: tests/long kerberos_protection"]
fn long_kerberos_protection() {
    let both = |level| {
        [
            ("hadoop.rpc.protection", level),
            ("dfs.data.transfer.protection", level),
        ]
    };
    let cipher = |name| {
        [
            ("dfs.encrypt.data.transfer", "true"),
            ("dfs.encrypt.data.transfer.algorithm", name),
        ]
    };
    let aes = [(
        "dfs.encrypt.data.transfer.cipher.suites",
        "AES/CTR/NoPadding",
    )];
    for settings in [
        both("integrity").to_vec(),
        [&both("privacy")[..], &aes].concat(),
        cipher("3des").to_vec(),
        cipher("rc4").to_vec(),
    ] {
        let secure = Secure::start(Kdc::start().unwrap(), false, &settings);
        loads(&secure.job_of("alice"));
        secure.load_by_token("java");
        println!("loaded by keytab and by token with {settings:?}");
    }
}

#[test]
#[ignore = "A load writes into an encryption zone of HDFS. Run: tests/long kerberos_encryption_zone"]
fn long_kerberos_encryption_zone() {
    const PROVIDER: &str = "hadoop.security.key.provider.path";
    let kdc = Kdc::start().unwrap();
    let kms = Kms::start(&kdc).unwrap();
    let properties = kms.properties();
    let properties: Vec<_> = properties
        .iter()
        .map(|(key, value)| (&**key, &**value))
        .collect();
    let secure = Secure::start(kdc, false, &properties);
    let hdfs = &secure.hdfs;
    hdfs.tool("key", &["create", "zone"]).unwrap();
    hdfs.dfs(&["-mkdir", "/zone"]).unwrap();
    hdfs.dfs(&["-chown", "alice", "/zone"]).unwrap();
    hdfs.tool(
        "crypto",
        &["-createZone", "-keyName", "zone", "-path", "/zone"],
    )
    .unwrap();
    let mut job = secure.job_of("alice");
    job.edit(&job.dataset, "hdfs:///zone/events");
    is_refused(
        &job,
        69,
        &["cannot get the encryption key", "SSL_CERT_FILE"],
    );
    job.set("SSL_CERT_FILE", text(&kms.certificate()));
    loads(&job);
    let manifest = "/zone/events/run=000001/_manifest.json";
    assert_has(&hdfs.dfs(&["-cat", manifest]).unwrap(), "ranges");
    assert!(
        !hdfs
            .dfs(&["-cat", &format!("/.reserved/raw{manifest}")])
            .unwrap()
            .contains("ranges")
    );

    // Without a key server in the client's configuration, the NameNode names one.
    let mut unnamed = secure.job_of("alice");
    unnamed.edit(&unnamed.dataset, "hdfs:///zone/unnamed");
    unnamed.set("SSL_CERT_FILE", text(&kms.certificate()));
    let conf_dir = hdfs.conf_dir_with(&[(PROVIDER, "")]).unwrap();
    unnamed.set("HADOOP_CONF_DIR", text(&conf_dir));
    loads(&unnamed);

    secure.broker.add(&events(ROWS, 2 * ROWS, 500));
    let load = asleep_at(job.load_command(&[]), "task.started");
    drop(kms);
    let cut_off = wake(load).expect(69);
    cut_off.says(&["cannot get the encryption key", "KMS is running"]);
    assert!(
        !cut_off.stderr.contains("delegation="),
        "{}",
        cut_off.stderr
    );
    for provider in ["", "jceks://file/keys"] {
        let conf_dir = hdfs.conf_dir_with(&[(PROVIDER, provider)]).unwrap();
        job.set("HADOOP_CONF_DIR", text(&conf_dir));
        is_refused(&job, 69, &[PROVIDER]);
        let mut outside = secure.job_of("alice");
        outside.set("HADOOP_CONF_DIR", text(&conf_dir));
        outside.load().expect(0);
    }
}
