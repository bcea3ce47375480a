//! A real router in front of several HDFS clusters.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::hdfs::{LOG4J, configuration, owned};
use crate::java::older_java;
use crate::logs::log_excerpt;
use crate::postgres::output_of;
use crate::process::{Process, Scratch};
use crate::{Hdfs, jars, net, wait_until};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const PACKAGE: &str = "org.apache.hadoop.hdfs.server.federation";

/// A router. Dropping it kills it.
#[derive(Debug)]
pub struct Router {
    process: Process,
    port: u16,
    class_path: String,
    _scratch: Scratch,
}

impl Router {
    /// Starts a router without mounts. Its paths lead to the first cluster.
    ///
    /// # Errors
    /// The jars cannot be fetched, or it does not start within two minutes.
    pub fn start(clusters: &[Hdfs]) -> Result<Self> {
        let scratch = Scratch::new("logferry-router-")?;
        let folder = scratch.path();
        let [port, admin_port] = net::free_ports(2)?[..] else {
            bail!("no free ports");
        };
        let names = name_services(clusters.len());
        let own = [
            ("rpc-address", &*format!("127.0.0.1:{port}")),
            ("rpc-bind-host", "127.0.0.1"),
            ("admin-address", &format!("127.0.0.1:{admin_port}")),
            ("admin-bind-host", "127.0.0.1"),
            ("http.enable", "false"),
            ("safemode.enable", "false"),
            ("monitor.namenode", &names),
            ("monitor.localnamenode.enable", "false"),
            ("default.nameserviceId", "ns0"),
            ("heartbeat.interval", "500"),
            ("cache.ttl", "500ms"),
            (
                "store.driver.class",
                &format!("{PACKAGE}.store.driver.impl.StateStoreFileImpl"),
            ),
            (
                "store.driver.file.directory",
                &folder.join("state").display().to_string(),
            ),
            (
                "file.resolver.client.class",
                &format!("{PACKAGE}.resolver.MultipleDestinationMountTableResolver"),
            ),
        ]
        .map(|(key, value)| (format!("dfs.federation.router.{key}"), value.to_owned()));

        let mut site = owned(&[("dfs.nameservices", &names)]);
        site.extend(own);
        for (index, cluster) in clusters.iter().enumerate() {
            let web = cluster.web().url();
            let web = web.split('/').nth(2).context("a URL without a host")?;
            site.push((
                format!("dfs.namenode.rpc-address.ns{index}"),
                cluster.address(),
            ));
            site.push((
                format!("dfs.namenode.http-address.ns{index}"),
                web.to_owned(),
            ));
        }
        for file in ["core-site.xml", "hdfs-site.xml", "hdfs-rbf-site.xml"] {
            fs::write(folder.join(file), configuration(&site))?;
        }
        fs::write(folder.join("log4j.properties"), LOG4J)?;

        let class_path = format!("{}:{}/*", folder.display(), jars::ROUTER.fetch()?.display());
        let mut command = older_java(384, &class_path);
        command.arg(format!("{PACKAGE}.router.DFSRouter"));
        let process = Process::start("router", &command, &folder.join("router.log"))?;
        scratch.used_by(&process)?;
        let router = Self {
            process,
            port,
            class_path,
            _scratch: scratch,
        };

        let uri = format!("{}/", router.uri());
        let list = || router.tool("org.apache.hadoop.fs.FsShell", &["-ls", &uri]);
        drop(wait_until(START_TIMEOUT, || {
            !router.process.is_running() || list().is_ok()
        }));
        let log = log_excerpt(&router.process.output()?);
        list().with_context(|| format!("the router has not started:\n{log}"))?;
        Ok(router)
    }

    /// The URI under which clients reach the federation.
    pub fn uri(&self) -> String {
        format!("hdfs://127.0.0.1:{}", self.port)
    }

    /// Mounts the same directory of the first few clusters at `path`, in place of any earlier mount.
    ///
    /// # Errors
    /// The router refuses.
    pub fn mount(&self, path: &str, destinations: usize, order: &str) -> Result<()> {
        const ADMIN: &str = "org.apache.hadoop.hdfs.tools.federation.RouterAdmin";
        let names = name_services(destinations);
        // There may be nothing to remove.
        drop(self.tool(ADMIN, &["-rm", path]));
        self.tool(ADMIN, &["-add", path, &names, path, "-order", order])?;
        self.tool(ADMIN, &["-refresh"])
    }

    fn tool(&self, class: &str, arguments: &[&str]) -> Result<()> {
        let mut command = older_java(256, &self.class_path);
        output_of(command.arg(class).args(arguments).stdin(Stdio::null())).map(drop)
    }
}

fn name_services(count: usize) -> String {
    Vec::from_iter((0..count).map(|index| format!("ns{index}"))).join(",")
}
