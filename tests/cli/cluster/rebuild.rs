//! The copies of a cluster whose ZooKeeper has lost its data.

use super::losses::{Pipeline, cluster_of_one};
use super::{JOB_CHECK, MIRROR_CHECK, PATIENCE, start};

fn rebuild(pipeline: &mut Pipeline) {
    let file = pipeline.site.file(1, &cluster_of_one());
    pipeline
        .site
        .ok("cluster join --rebuild --config broker1.toml");
    pipeline.target = start(&file);
}

#[test]
fn a_copy_stays_a_copy_with_its_gaps_and_a_promoted_one_stays_promoted() {
    let mut pipeline = Pipeline::start(&cluster_of_one(), "delete");
    pipeline.lose_and_accept(100..200);
    pipeline
        .site
        .shows("mirror status mirror.toml", "following");
    pipeline.target.terminate(PATIENCE).unwrap();
    rebuild(&mut pipeline);

    let Pipeline { source, site, .. } = &pipeline;
    site.shows("mirror list", "30d");
    source.send("views", 200..210);
    site.holds("views", 110);
    site.shows(JOB_CHECK, "offsets 100..200");
    site.ok("load job.toml --accept-gap");
    pipeline.is_healthy_with(110);

    site.ok("mirror promote views");
    pipeline.target.terminate(PATIENCE).unwrap();
    rebuild(&mut pipeline);
    pipeline.site.send("views", 210..211);
    pipeline.site.holds("views", 111);
}

#[test]
fn a_copy_on_the_disks_of_0_9_is_critical_until_it_is_demoted() {
    let mut pipeline = Pipeline::start(&cluster_of_one(), "delete");
    pipeline.target.terminate(PATIENCE).unwrap();
    // That release does not write the file.
    drop(std::fs::remove_file(
        pipeline.site.path("data1/copies.json"),
    ));
    rebuild(&mut pipeline);
    pipeline.restart_mirror();
    pipeline
        .site
        .shows(MIRROR_CHECK, "logferry mirror demote views");

    pipeline.site.ok(&format!(
        "mirror demote views --source {}",
        pipeline.source.brokers.concat()
    ));
    pipeline.restart_mirror();
    pipeline.source.send("views", 100..110);
    pipeline.site.holds("views", 110);
    pipeline.site.ok("load job.toml");
    pipeline.is_healthy_with(110);
}
