//! The host names that the admin endpoint accepts.
//!
//! A web page can point its own domain at this address and read the responses through a visitor's browser
//! (DNS rebinding). That takes a name in the public DNS, so such names must be known; addresses and private
//! names always pass.

use std::{fs, net::IpAddr};

use hyper::http::uri::Authority;

use crate::config::{BrokerConfig, host_and_port};

/// Domain suffixes that cannot be registered publicly.
const PRIVATE: [&str; 6] = [
    ".localhost",
    ".localdomain",
    ".local",
    ".internal",
    ".svc",
    ".home.arpa",
];

/// The public host names that an admin address accepts.
#[derive(Debug, Clone)]
pub struct AdminHosts {
    key: String,
    names: Vec<String>,
}

impl AdminHosts {
    /// Accepts the machine's own names and `names`, where `*` matches any. Refusals refer to the setting
    /// `key`.
    pub fn new<'a>(key: &str, names: impl IntoIterator<Item = &'a str>) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let hostname = read("/proc/sys/kernel/hostname");
        let mut own = machine_names(
            hostname.trim(),
            &read("/etc/hosts"),
            &read("/etc/resolv.conf"),
        );
        own.extend(
            names
                .into_iter()
                .map(|name| normal(host_and_port(name).map_or(name, |(host, _)| host))),
        );
        Self {
            key: key.to_owned(),
            names: own,
        }
    }

    /// The machine's own names and every name in a broker's configuration.
    pub(crate) fn of_broker(config: &BrokerConfig) -> Self {
        let listeners = config.all_listeners();
        let named = listeners
            .iter()
            .flat_map(|listener| listener.advertised.iter().chain([&listener.listen]));
        let named = named.chain(&config.admin_listen).chain(&config.admin_hosts);
        Self::new("broker.admin_hosts", named.map(String::as_str))
    }

    /// Returns true if a request with this `Host` header is allowed.
    pub(super) fn accepts(&self, header: &[u8]) -> bool {
        let Ok(authority) = Authority::try_from(header) else {
            return header.is_empty();
        };
        let host = normal(authority.host());
        !host.contains('.')
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || PRIVATE.iter().any(|ending| host.ends_with(ending))
            || self.names.iter().any(|name| name == "*" || *name == host)
    }

    pub(super) fn refusal(&self) -> String {
        format!(
            "unknown host name; use the IP address, or add the name to {}\n",
            self.key
        )
    }
}

fn normal(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The host name, its aliases in the hosts file, and the host name in each of the resolver's domains.
fn machine_names(hostname: &str, hosts: &str, resolver: &str) -> Vec<String> {
    let words = |line: &str| -> Vec<String> {
        line.split_whitespace()
            .take_while(|word| !word.starts_with('#'))
            .map(normal)
            .collect()
    };
    let hostname = normal(hostname);
    let aliases = hosts
        .lines()
        .map(words)
        .filter(|line| line.contains(&hostname));
    let mut names: Vec<String> = aliases.flat_map(|line| line.into_iter().skip(1)).collect();
    for line in resolver.lines().map(words) {
        if let [keyword, domains @ ..] = line.as_slice()
            && (keyword == "search" || keyword == "domain")
        {
            names.extend(domains.iter().map(|domain| format!("{hostname}.{domain}")));
        }
    }
    names.push(hostname);
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_known_by_its_full_names() {
        let hosts = "10.0.0.1 n1.example.com n1 # ours\n10.0.0.2 n2.example.com\n";
        let names = machine_names("N1", hosts, "nameserver 10.0.0.9\nsearch example.net.\n");
        assert_eq!(names, ["n1.example.com", "n1", "n1.example.net", "n1"]);
    }

    #[test]
    fn the_setting_adds_names() {
        for (name, accepted) in [
            ("Metrics.example.org", true),
            ("*", true),
            ("example.org", false),
        ] {
            let config = BrokerConfig {
                admin_hosts: vec![name.to_owned()],
                ..BrokerConfig::default()
            };
            assert_eq!(
                AdminHosts::of_broker(&config).accepts(b"metrics.example.org:80"),
                accepted
            );
        }
    }
}
