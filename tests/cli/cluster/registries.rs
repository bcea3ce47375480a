//! Datacentres whose registries give one id to different schemas.

use std::process::Command;

use test_support::{Authority, Process, free_ports};

use super::{Site, free_address, listener, new_cluster, printed, start};
use crate::{ends, write};

/// Returns the `[[mirror]]` table and the registry of a datacentre with one record.
fn datacentre((name, field): (&str, &str)) -> (String, String, Process, Site) {
    let (site, port) = (Site::new(1), free_ports(1).unwrap().pop().unwrap());
    let broker = start(&site.file(1, &format!("[registry]\nlisten = '127.0.0.1:{port}'")));
    write(
        site.dir.path(),
        "order.avsc",
        format!(
            r#"{{"type":"record","name":"Order","fields":[{{"name":"{field}","type":"long"}}]}}"#
        ),
    );
    write(site.dir.path(), "events", format!("{{\"{field}\":990}}\n"));
    site.ok("topics create orders");
    site.ok(&format!("produce orders --format json --schema order.avsc --registry http://127.0.0.1:{port} --file events"));
    let mirror = format!(
        "[[mirror]]\nbrokers = {:?}\ntopics = ['orders']\nrename = '{name}.{{topic}}'\n",
        site.brokers
    );
    (
        mirror,
        format!("url = 'http://127.0.0.1:{port}'"),
        broker,
        site,
    )
}

#[test]
fn each_copy_is_decoded_by_the_registry_of_its_origin() {
    let datacentres = [("dc1", "euros"), ("dc2", "cents")].map(datacentre);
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
    let schemas = format!("[target]\nbrokers = {:?}\n{first}{second}", offline.brokers);
    let _mirror = offline.start_mirror("mirror", &schemas.replace("'orders'", "'_schemas'"));
    for line in ["cat dc1._schemas", "cat dc2._schemas"] {
        offline.shows(line, "orders-value");
    }
    ends(
        &load("confirmed", &format!("{dc1}\nshared = true")),
        2,
        &["id 1 of subject orders-value"],
    );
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

#[test]
fn members_share_a_registry_with_their_users_and_certificates() {
    let (site, cluster) = (Site::new(2), new_cluster() + "replication_factor = 2\n");
    let authority = Authority::new(site.dir.path(), "pki").unwrap();
    let identity = authority.host("broker", &["127.0.0.1"]).unwrap();
    let member = |id| {
        let (registry, (_, listener)) = (free_address(), listener("sasl_ssl"));
        let settings = format!(
            "{listener}{cluster}[broker.tls]\ncertificate_file = '{}'\nkey_file = '{}'\n[broker.sasl]\nusers = {{ alice = 'secret' }}\n[registry]\nlisten = '{registry}'\nprotocol = 'sasl_ssl'",
            identity.certificate_file.display(),
            identity.key_file.display()
        );
        (start(&site.file(id, &settings)), registry)
    };
    let curl = |address: &str, path, arguments: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sm40", "--noproxy", "*", "--cacert"])
            .arg(authority.ca_file())
            .args(arguments);
        printed(
            &curl
                .arg(format!("https://{address}/subjects/{path}"))
                .output()
                .unwrap(),
        )
    };
    let (_first, one) = member(1);
    site.wait_for(|| site.logs().contains("cannot use its topic yet"));
    let (_second, other) = member(2);
    assert!(
        curl(
            &one,
            "s/versions",
            &["-ualice:secret", "--json", r#"{"schema":"\"long\""}"#]
        )
        .contains(r#""id":1"#)
    );
    assert!(curl(&other, "s", &["-XDELETE"]).contains("401"));
    assert_eq!(curl(&other, "s", &["-XDELETE", "-ualice:secret"]), "[1]");
    site.logs_line(&["path=/subjects/s principal=User:alice"]);
    site.shows("cluster replicas _schemas", "in sync 1,2");
}
