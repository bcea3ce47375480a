//! Datacentres whose registries give one id to different schemas.

use test_support::free_ports;

use super::{Site, printed, start};
use crate::{ends, write};

#[test]
fn each_copy_is_decoded_by_the_registry_of_its_origin() {
    let datacentres = [("dc1", "euros"), ("dc2", "cents")].map(|(name, field)| {
let (site, port) = (Site::new(1), free_ports(1).unwrap().pop().unwrap());
let broker = start(&site.file(1, &format!("[registry]\nlisten = '127.0.0.1:{port}'")));
write(site.dir.path(), "order.avsc", format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"{field}","type":"long"}}]}}"#));
write(site.dir.path(), "events", format!("{{\"{field}\":990}}\n"));
site.ok("topics create orders");
site.ok(&format!("produce orders --format json --schema order.avsc --registry http://127.0.0.1:{port} --file events"));
let mirror = format!("[[mirror]]\nbrokers = {:?}\ntopics = ['orders']\nrename = '{name}.{{topic}}'\n", site.brokers);
(mirror, format!("url = 'http://127.0.0.1:{port}'"), broker, site)
});
    let ([(first, dc1, ..), (second, dc2, ..)], offline) = (&datacentres, Site::new(1));
    let _broker = start(&offline.file(1, &format!("{first}{second}")));
    offline.wait_for(|| {
        ["cat dc1.orders", "cat dc2.orders"]
            .iter()
            .all(|line| !offline.run(line).stdout.is_empty())
    });
    let load = |dataset, registry: &str| {
        let job = format!(
            "records.format = 'avro'\noutput.dataset = '{}'\n[source]\nbrokers = {:?}\ntopics = ['*.orders']\n[source.registry]\n{registry}",
            offline.path(dataset).display(),
            offline.brokers
        );
        write(offline.dir.path(), "job.toml", job);
        offline.run("load job.toml --create")
    };
    ends(&load("one", dc1), 0, &["shared = true"]);
    assert!(!ends(&load("confirmed", &format!("{dc1}\nshared = true")), 0, &[]).contains("shared"));
    let origins = format!("origins.'dc1.*'.{dc1}");
    ends(&load("both", &origins), 2, &["dc2.orders has no registry"]);
    let origins = format!("{origins}\norigins.'*'.{dc2}");
    ends(&load("both", &origins), 0, &[]);
    let query = [
        "sql",
        "--job",
        "job.toml",
        "--no-tail",
        "select _topic, cents from job where euros is null",
    ];
    let found = crate::logferry()
        .args(query)
        .current_dir(offline.dir.path())
        .output()
        .unwrap();
    assert_eq!(
        printed(&found),
        "{\"_topic\":\"dc2.orders\",\"cents\":990}\n",
        "{found:?}"
    );

    write(
        offline.dir.path(),
        "client.toml",
        format!("[registry]\n{origins}"),
    );
    for (topic, value) in [
        ("dc1.orders", r#""euros":990"#),
        ("dc2.orders", r#""cents":990"#),
    ] {
        assert!(
            offline
                .ok(&format!(
                    "cat {topic} --format avro --client-config client.toml"
                ))
                .contains(value)
        );
    }
    offline.ok("init dc2.orders --format avro --client-config client.toml");
    offline.ok("load dc2.orders.toml --create");
}
