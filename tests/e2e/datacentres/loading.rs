//! Datasets with rows of several clusters.

use serde_json::json;

use super::*;

/// Returns the number of rows with this value of `_cluster`.
fn rows_from(job: &Job, cluster: &Value) -> usize {
    let rows = job.select("_cluster");
    rows.as_array()
        .unwrap()
        .iter()
        .filter(|row| row[0] == *cluster)
        .count()
}

#[test]
fn rows_of_two_clusters_say_where_they_came_from() {
    let [dc1, dc2] = [0, 3].map(|from| OurBroker::holding(&events(from, from + 3, 100)));
    let job = Job::smallest(&dc1.address, "t");
    job.load().expect(0);
    assert_has(&job.prints("check", &[]), &cluster_id(&dc1.address));
    job.edit(&dc1.address, &dc2.address);
    job.edit(
        "[output]",
        &format!(
            "cluster_names.'{}' = 'dc2'\n[output]",
            cluster_id(&dc2.address)
        ),
    );
    job.load_with(&["--accept-cluster"]).expect(0);
    for cluster in [json!(cluster_id(&dc1.address)), json!("dc2")] {
        assert_eq!(rows_from(&job, &cluster), 3);
    }
}

#[test]
fn a_dataset_without_the_column_gains_it_only_when_asked() {
    let broker = OurBroker::holding(&events(0, 1, 100));
    let job = Job::new(&broker.address, "t", "[records]\ncluster = false\n");
    for (from, to) in [
        ("cluster = false", "# default"),
        ("# default", "cluster = true"),
        ("cluster = true", ""),
    ] {
        job.load().expect(0);
        job.edit(from, to);
        fill(&broker.address, "t", 0..1);
    }
    job.load().expect(0);
    let id = cluster_id(&broker.address);
    assert_eq!(job.select("_cluster"), json!([[null], [null], [id], [id]]));
}

#[test]
fn a_field_with_the_name_of_the_column_keeps_its_values() {
    let broker = OurBroker::holding(&[r#"{"_cluster":"own"}"#]);
    let declared = Job::new(
        &broker.address,
        "t",
        "[grouping]\n[schema]\ncolumns = [{name='_cluster', type='string'}]\n",
    );
    for (job, column) in [
        (declared, "_cluster"),
        (Job::smallest(&broker.address, "t"), "_cluster_2"),
    ] {
        job.load().expect(0);
        assert_eq!(job.select(column), json!([["own"]]));
    }
}

#[test]
fn a_position_follows_its_topic_to_a_renamed_copy_and_a_late_datacentre_joins() {
    let (dc1, offline) = (
        OurBroker::holding(&events(100, 110, 100)),
        OurBroker::start(),
    );
    let job = Job::new(&dc1.address, "t", "");
    job.load().expect(0);
    fill(&dc1.address, "t", 110..120);
    let _of_dc1 = Process::of(&renaming(&dc1.address, &offline.address, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 20);
    job.edit(&dc1.address, &offline.address);
    job.edit("[\"t\"]", "['*.t']");
    assert_eq!(job.status()["partitions"][0]["lag"], 10);
    assert_eq!(job.load().expect(0).rows(), 10);

    let dc2 = OurBroker::holding(&events(0, 100, 100));
    let _of_dc2 = Process::of(&renaming(&dc2.address, &offline.address, "dc2.{topic}"));
    wait_for(&offline, "dc2.t", 0, 100);
    assert_eq!(job.load().expect(0).rows(), 100);
    assert_eq!(rows_from(&job, &json!(cluster_id(&dc1.address))), 20);

    job.prints("rewind", &["--to", "0"]);
    assert_eq!(job.load().expect(0).rows(), 120);
    assert_eq!(loaded(&job), Vec::from_iter(0..120));
}

#[test]
fn another_topic_may_take_the_name_that_a_copy_gave_up() {
    let (dc1, offline) = (OurBroker::holding(&events(0, 10, 100)), OurBroker::start());
    let job = Job::new(&offline.address, "*t", "");
    let mirror = Process::start(&dc1.address, &offline.address, &["t"], "");
    wait_for(&offline, "t", 0, 10);
    job.load().expect(0);
    drop(mirror);
    crate::audit::sites::recreate(&offline, "t");
    fill(&offline.address, "t", 10..15);
    let _mirror = Process::of(&renaming(&dc1.address, &offline.address, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 10);
    job.load().expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..15));
}

#[test]
fn a_rewind_across_a_move_tells_a_renamed_topic_from_one_with_its_old_name() {
    let [dc1, offline] = [0..5, 5..13].map(|n| OurBroker::holding(&events(n.start, n.end, 100)));
    let job = Job::new(&dc1.address, "*t", "");
    job.load().expect(0);
    let _mirror = Process::of(&renaming(&dc1.address, &offline.address, "dc1.{topic}"));
    wait_for(&offline, "dc1.t", 0, 5);
    job.edit(&dc1.address, &offline.address);
    job.load().expect(0);
    job.prints("rewind", &["--to", "1"]);
    job.load().expect(0);
    assert_eq!(loaded(&job), Vec::from_iter(0..13));
}
