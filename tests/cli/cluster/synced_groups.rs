//! The copy of a consumer group follows a rewind at the source.

use super::{Site, start};

#[test]
fn a_synced_group_follows_a_rewind_until_it_commits_at_the_target() {
    let ((source, _first), remote, embedded) = (Site::with_views(1), Site::new(1), Site::new(1));
    source.send("views", 0..100);
    let groups = "sync_groups = ['*']";
    let section = format!(
        "[[mirror]]\nbrokers = {:?}\ntopics = ['views']\n{groups}",
        source.brokers
    );
    let _brokers = [remote.file(1, ""), embedded.file(1, &section)].map(|file| start(&file));
    let mirror = remote.named_mirror("mirror", &source, groups);
    for group in ["replaying", "moved"] {
        source.place(group, "views", 100);
    }
    for target in [&remote, &embedded] {
        target.holds("views", 100);
        for group in ["replaying", "moved"] {
            target.has_group_at(group, "views", 100);
        }
        target.place("moved", "views", 60);
    }

    // The next process knows the commits of this one.
    drop(mirror);
    for group in ["moved", "replaying"] {
        source.place(group, "views", 10);
    }
    let _mirror = remote.named_mirror("mirror", &source, groups);
    for target in [&remote, &embedded] {
        target.has_group_at("replaying", "views", 10);
    }
    for target in [&remote, &embedded] {
        assert_eq!(target.commit_of("moved", "views").unwrap().offset, 60);
    }
}
