//! A name service of two `NameNodes`. They share a directory of edits, and the test chooses the active one.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Hdfs, HdfsNode, owned};

impl Hdfs {
    /// The name service of a cluster with [`super::HdfsOptions::ha`]. Its `NameNodes` are `nn1` and `nn2`.
    pub const NAMESERVICE: &'static str = "ns";

    pub(super) fn ha_site(&self, [rpc, http]: [u16; 2]) -> Vec<(String, String)> {
        let at = |port: u16| format!("{}:{port}", self.host());
        let provider = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";
        let edits = format!("file://{}/edits", self.folder.display());
        owned(&[
            ("dfs.nameservices", Self::NAMESERVICE),
            ("dfs.ha.namenodes.ns", "nn1,nn2"),
            ("dfs.namenode.rpc-address.ns.nn1", &at(self.rpc_port)),
            ("dfs.namenode.rpc-address.ns.nn2", &at(rpc)),
            ("dfs.namenode.http-address.ns.nn1", &at(self.http_port)),
            ("dfs.namenode.http-address.ns.nn2", &at(http)),
            ("dfs.namenode.shared.edits.dir", &edits),
            ("dfs.client.failover.proxy.provider.ns", provider),
            ("dfs.ha.tail-edits.period", "1s"),
            ("dfs.ha.log-roll.period", "-1"),
            ("dfs.ha.standby.checkpoints", "false"),
        ])
    }

    /// The arguments that tell a NameNode which of the two it is.
    pub(super) fn ha_arguments(&self, node: HdfsNode) -> Vec<String> {
        match (self.second_ports, node) {
            (Some(_), HdfsNode::NameNode) => vec!["-Ddfs.ha.namenode.id=nn1".to_owned()],
            (Some(_), HdfsNode::Second) => vec![
                "-Ddfs.ha.namenode.id=nn2".to_owned(),
                format!(
                    "-Ddfs.namenode.name.dir=file://{}/namenode2",
                    self.folder.display()
                ),
            ],
            _ => Vec::new(),
        }
    }

    /// Starts the second NameNode on a copy of the first one's formatted directory.
    pub(super) fn launch_second(&mut self) -> Result<()> {
        let mut copy = Command::new("cp");
        copy.args(["-r", "namenode", "namenode2"])
            .current_dir(&self.folder);
        ensure!(
            copy.status()?.success(),
            "cannot copy the NameNode's directory"
        );
        self.launch(HdfsNode::Second)
    }

    /// Makes a NameNode the active one. The other must be a standby, dead, or paused and never resumed.
    ///
    /// # Errors
    /// If it does not respond.
    pub fn activate(&mut self, node: HdfsNode) -> Result<()> {
        let [_, second] = self.second_ports.context("the cluster has one NameNode")?;
        let (id, port) = match node == HdfsNode::NameNode {
            true => ("nn1", self.http_port),
            false => ("nn2", second),
        };
        self.tool("haadmin", &["-transitionToActive", "--forceactive", id])?;
        self.active_http_port = port;
        Ok(())
    }

    /// `host:port` of the second NameNode's RPC server, if there is one.
    pub fn second_address(&self) -> Option<String> {
        self.second_ports
            .map(|[rpc, _]| format!("{}:{rpc}", self.host()))
    }
}
