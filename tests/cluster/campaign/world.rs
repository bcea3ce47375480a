//! Begins and ends faults.

use std::fs;

use anyhow::Result;
use rustix::process::Signal;
use test_support::ZooKeeper;

use super::machine;
use super::plan::{Blow, Fault};
use crate::brokers::Broker;
use crate::disk;
use crate::network::{Cut, Network};
use crate::rng::Rng;

/// Everything that a fault can strike.
#[derive(Debug)]
pub(super) struct World<'a> {
    pub(super) brokers: Vec<Broker>,
    pub(super) zookeeper: &'a mut ZooKeeper,
    pub(super) network: &'a Network,
    /// The cuts of each network fault that lasts.
    pub(super) cuts: Vec<Vec<Cut>>,
    /// True if the ensemble may still lack a quorum.
    pub(super) quorum_lost: bool,
    pub(super) rng: Rng,
    /// The bytes that power cuts have taken from logs.
    pub(super) bytes_lost: u64,
}

impl World<'_> {
    pub(super) fn begin(&mut self, fault: &Fault) -> Result<()> {
        match fault {
            Fault::Broker(index, blow) => self.strike(*index, *blow),
            Fault::Network(cuts) => {
                self.cuts.push(cuts.clone());
                self.network.set(&self.cuts.concat())
            }
            Fault::Clock(index, seconds) => machine::set_clock(&self.brokers[*index], *seconds),
            Fault::ZooKeeper(nodes) => {
                self.wait_for_zookeeper()?;
                nodes.iter().try_for_each(|it| self.zookeeper.kill(*it))
            }
        }
    }

    /// Removes the cause of a fault, and does not wait for the recovery.
    pub(super) fn end(&mut self, fault: &Fault) -> Result<()> {
        match fault {
            Fault::Broker(index, blow) => relieve(&mut self.brokers[*index], *blow),
            Fault::Network(cuts) => {
                self.cuts.retain(|other| other != cuts);
                self.network.set(&self.cuts.concat())
            }
            Fault::Clock(index, _) => machine::set_clock(&self.brokers[*index], 0),
            Fault::ZooKeeper(nodes) => {
                self.quorum_lost |= nodes.len() > 1;
                nodes.iter().try_for_each(|it| self.zookeeper.relaunch(*it))
            }
        }
    }

    /// Waits for the ensemble's nodes to serve.
    pub(super) fn wait_for_zookeeper(&mut self) -> Result<()> {
        self.quorum_lost = false;
        (0..self.zookeeper.ports().len()).try_for_each(|node| self.zookeeper.wait_ready(node))
    }

    fn strike(&mut self, index: usize, blow: Blow) -> Result<()> {
        let broker = &mut self.brokers[index];
        match blow {
            Blow::Kill => broker.kill(),
            Blow::Bounce => broker.kill().and_then(|()| broker.start()),
            Blow::Terminate => broker.signal(Signal::TERM),
            Blow::Pause => broker.signal(Signal::STOP),
            Blow::FullDisk => disk::fill(broker.disk()),
            Blow::PowerCut => {
                broker.kill()?;
                self.bytes_lost += disk::cut_power(&broker.data(), &mut self.rng)?;
                // Either sign must make the broker distrust its logs.
                if self.rng.chance(75) {
                    machine::reboot(broker)
                } else {
                    disk::mark_as_copy(&broker.data())
                }
            }
            Blow::Wipe => {
                broker.kill()?;
                // A broker that was just started may not have made the directory yet.
                fs::create_dir_all(broker.data())?;
                Ok(fs::remove_dir_all(broker.data())?)
            }
        }
    }
}

fn relieve(broker: &mut Broker, blow: Blow) -> Result<()> {
    match blow {
        Blow::Kill | Blow::PowerCut | Blow::Wipe => broker.start(),
        Blow::Bounce => Ok(()),
        Blow::Terminate => broker.wait_for_end().and_then(|()| broker.start()),
        Blow::Pause => broker.signal(Signal::CONT),
        Blow::FullDisk => disk::free(broker.disk()),
    }
}
