//! The table of an export in a real Metastore.

use std::fs;

use test_support::Metastore;

use super::{Site, kill_at};
use crate::harness::assert_has;

fn with_table(metastore: &Metastore, table: &str) -> Site {
    Site::new(&format!(
        "[export.hive]\nmetastore = '{}'\ntable = '{table}'",
        metastore.uri()
    ))
}

fn hours(metastore: &Metastore, table: &str) -> String {
    let names = metastore.ask(&["partitions", table]).unwrap();
    Vec::from_iter(
        names
            .lines()
            .filter_map(|name| name.strip_prefix("dt=2026-11-30/hour=")),
    )
    .join(" ")
}

/// The test of the dataset's own table calls this, because a Metastore takes ten seconds to start.
pub(crate) fn the_table_follows_the_export(metastore: &Metastore) {
    let mut site = with_table(metastore, "hours");
    site.add(&[0]);
    assert_has(
        &site.job.prints("check", &[]),
        "default.hours will be created",
    );

    // A job that the marker starts must find the partition.
    site.hour = 2;
    kill_at(site.command("load", &["--create"]), "export.registered");
    assert_eq!(
        (&*hours(metastore, "hours"), site.is_marked(0)),
        ("00 01", false)
    );

    let closed_port = test_support::free_ports(1).unwrap()[0];
    let away = format!("metastore = 'thrift://127.0.0.1:{closed_port}' #");
    site.job.edit("metastore = ", &away);
    site.add(&[2]);
    site.load_at(3).expect(76);
    assert!(!site.is_marked(0) && site.problems().contains("export-behind"));

    site.job.edit(&away, "metastore = ");
    site.job.edit(
        "'amount', type='int64'}",
        "'amount', type='string'}, {name='tip', type='int64'}",
    );
    site.run("fix", &["--execute"]).expect(0);
    site.prove("after the outage");
    let columns = metastore.ask(&["columns", "hours"]).unwrap();
    assert_has(&columns, "amount string\n");

    // A new table gets the directories that are left.
    fs::remove_dir_all(site.directory(0)).unwrap();
    metastore.ask(&["drop", "hours"]).unwrap();
    assert_eq!(site.run("export", &[]).expect(0).json["partitions"], 2);
    assert_eq!(hours(metastore, "hours"), "01 02");

    a_table_that_does_not_fit_is_refused(metastore, site);
}

fn a_table_that_does_not_fit_is_refused(metastore: &Metastore, mut site: Site) {
    metastore
        .ask(&["copy", "hours", "other_keys", "keys"])
        .unwrap();
    site.job.edit("'hours'", "'other_keys'");
    site.run("export", &[])
        .expect(2)
        .says(&["does not fit the export", "export.hive.table"]);
    site.job.edit("'other_keys'", "'hours'");

    let elsewhere = format!("file://{}/elsewhere", site.job.dir.path().display());
    metastore
        .ask(&["add-partition", "hours", "2026-11-30,3", &elsewhere])
        .unwrap();
    site.load_at(4)
        .expect(76)
        .says(&["has its partition (2026-11-30, 3) at", "drop the partition"]);
    assert!(!site.is_marked(3));

    metastore
        .ask(&["drop-partition", "hours", "dt=2026-11-30/hour=3"])
        .unwrap();
    site.load_at(4).expect(0);
    assert_eq!(
        (&*hours(metastore, "hours"), site.is_marked(3)),
        ("01 02 03", true)
    );

    // The column that the job has gained comes with the first hour that has it.
    site.add(&[4]);
    site.load_at(6).expect(0);
    assert_has(
        &metastore.ask(&["columns", "hours"]).unwrap(),
        "tip bigint\n",
    );
}
