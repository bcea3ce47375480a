//! A secure HDFS with one NameNode: each way to log in, and each mistake.

use std::fs;

use test_support::Kdc;

use super::{PATIENCE, ROWS, Secure, hadoop, is_refused, loads, text};
use crate::campaign::fake_clock;
use crate::harness::{Loaded, spawn, wait};

#[test]
fn hdfs_takes_each_proof_and_names_each_mistake() {
    let mut secure = Secure::start(Kdc::start().unwrap(), false, &[]);
    let soon_expired = secure.kdc.kinit("brief").unwrap();
    each_proof_works(&secure);
    mistakes_in_the_job_file(&secure);
    mistakes_in_hadoops_files(&secure);
    mistakes_with_tokens(&secure);
    let job = secure.job_of("brief");
    secure.load_through_an_outage_of_the_kdc(job);
    mistakes_with_tickets(&mut secure, &soon_expired);
}

fn each_proof_works(secure: &Secure) {
    let several = secure.kdc.keytab_of(&["hive/localhost", "alice"]).unwrap();
    let mut by_keytab = secure.job(&hadoop(&several, "alice"));
    by_keytab.set("KRB5CCNAME", &secure.kdc.kinit("hive/localhost").unwrap());
    let mut by_ticket = secure.job("");
    by_ticket.set("KRB5CCNAME", &secure.kdc.kinit("alice").unwrap());
    let mut by_variable = secure.job("");
    by_variable.set("KRB5_CLIENT_KTNAME", text(&secure.kdc.keytab("alice")));
    for job in [by_keytab, by_ticket, by_variable] {
        loads(&job);
        assert_eq!(secure.owner(&job), "alice");
        let count = job
            .sql(&[], "select count(run) n from job")
            .output()
            .unwrap();
        assert_eq!(Loaded::from(count).expect(0).json["n"], ROWS);
    }
    secure.load_by_token("java");
    secure.load_by_token("protobuf");
}

fn mistakes_in_the_job_file(secure: &Secure) {
    let kdc = &secure.kdc;
    let (one, two) = (
        kdc.keytab("alice"),
        kdc.keytab_of(&["alice", "brief"]).unwrap(),
    );
    let both = "alice@LOGFERRY.TEST, brief@LOGFERRY.TEST";
    for (table, things) in [
        (hadoop(&two, ""), ["several principals", both]),
        (hadoop(&two, "bob"), ["no key of bob", both]),
        (
            hadoop(&one, "alice@OTHER.TEST"),
            ["wrong Kerberos realm", "has alice@LOGFERRY.TEST"],
        ),
        (
            hadoop(&kdc.keytab("nobody"), ""),
            ["cannot read the keytab", "No such file"],
        ),
        (hadoop(&kdc.krb5_conf(), ""), ["not a keytab", "klist -k"]),
    ] {
        is_refused(&secure.job(&table), 2, &things);
    }
}

fn mistakes_in_hadoops_files(secure: &Secure) {
    for key in [
        "hadoop.security.authentication",
        "dfs.data.transfer.protection",
    ] {
        let mut job = secure.job_of("alice");
        let lacking = secure.hdfs.conf_dir_with(&[(key, "")]).unwrap();
        job.set("HADOOP_CONF_DIR", text(&lacking));
        is_refused(&job, 69, &[key]);
        job.set("HADOOP_CONF_DIR", text(&secure.hdfs.conf_dir()));
        loads(&job);
        job.set("HADOOP_CONF_DIR", text(&lacking));
        Loaded::from(job.command("status").output().unwrap())
            .expect(69)
            .says(&[key]);
    }
}

fn mistakes_with_tokens(secure: &Secure) {
    let mut job = secure.job("");
    let file = job.dir.path().join("tokens");
    job.set("HADOOP_TOKEN_FILE_LOCATION", text(&file));
    fs::write(&file, b"HDTS\0\x01").unwrap();
    is_refused(&job, 69, &["not a token file"]);
    fs::write(&file, b"HDTS\0\0\0").unwrap();
    is_refused(&job, 69, &["has HDFS tokens only for []"]);
    let dtutil = |arguments: &[&str]| {
        secure
            .hdfs
            .tool("dtutil", &[arguments, &[text(&file)]].concat())
            .unwrap()
    };
    dtutil(&["get", &secure.hdfs.uri(), "-renewer", "hdfs"]);
    let fetched = fs::read(&file).unwrap();
    let alias = secure.hdfs.address().replace("localhost", "127.0.0.1");
    dtutil(&["cancel", "-alias", &alias]);
    fs::write(&file, fetched).unwrap();
    is_refused(&job, 69, &["rejects the delegation token", "fetch a new"]);
}

fn mistakes_with_tickets(secure: &mut Secure, expired: &str) {
    let mut job = secure.job("");
    is_refused(&job, 69, &["there is no Kerberos ticket", "kinit"]);
    job.set("KRB5CCNAME", expired);
    is_refused(&job, 69, &["ticket has expired", "kinit"]);

    let mut job = secure.job_of("alice");
    let (conf, right) = (
        job.dir.path().join("krb5.conf"),
        fs::read_to_string(secure.kdc.krb5_conf()).unwrap(),
    );
    job.set("KRB5_CONFIG", text(&conf));
    fs::write(&conf, right.replace(Kdc::REALM, "OTHER.TEST")).unwrap();
    is_refused(&job, 2, &["wrong Kerberos realm", Kdc::REALM]);
    // By default the library makes up for this machine's wrong clock.
    fs::write(
        &conf,
        right.replace("[realms]", "kdc_timesync = 0\n[realms]"),
    )
    .unwrap();
    let mut early = job.load_command(&[]);
    fake_clock(&mut early, &job.dir.path().join("clock"), 3_600);
    Loaded::from(wait(spawn(early), PATIENCE))
        .expect(69)
        .says(&["clock skew", "synchronize"]);

    let mut lacking = secure.job_of("alice");
    fs::write(job.dir.path().join("libgssapi_krb5.so.2"), "").unwrap();
    lacking.set("LD_LIBRARY_PATH", text(job.dir.path()));
    is_refused(&lacking, 69, &["library is missing", "libgssapi-krb5-2"]);

    let kdc = &secure.kdc;
    kdc.admin(&["cpw", "-randkey", "brief"]).unwrap();
    is_refused(
        &secure.job_of("brief"),
        69,
        &["rejects the principal or its key"],
    );
    kdc.admin(&["cpw", "-randkey", "hdfs/localhost"]).unwrap();
    is_refused(
        &job,
        69,
        &["the namenode rejects the Kerberos ticket", "skew"],
    );
    kdc.admin(&["delprinc", "-force", "hdfs/localhost"])
        .unwrap();
    is_refused(
        &job,
        69,
        &["does not know the service principal", "hdfs/localhost"],
    );
    secure.kdc.stop();
    is_refused(&job, 69, &["KDC is unreachable"]);
}
