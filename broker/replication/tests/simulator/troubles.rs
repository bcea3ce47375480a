//! The effect of each trouble on a cluster.

use broker_replication::BrokerId;

use crate::cluster::Cluster;
use crate::log::Records;
use crate::network::Time;
use crate::plan::Trouble;

/// The longest time for which a leaving broker waits for its leaderships to move.
const LEAVING: Time = 1_500;

impl Cluster {
    pub(crate) fn suffer(&mut self, trouble: Trouble) {
        let (now, random) = (self.network.now, &mut self.network.random);
        let longest = random.pick(&[300, 1_500, 4_000]);
        let until = now + random.within(0..longest);
        let (at, other) = (
            random.below(self.brokers.len()),
            random.below(self.brokers.len()),
        );
        let (broker, host) = (&mut self.brokers[at], Some(at as BrokerId));
        match (trouble, &mut broker.process) {
            (Trouble::Kill, Some(_)) => broker.stop(until),
            (Trouble::Pause, Some(_)) => broker.resumes = broker.resumes.max(until),
            (Trouble::Shutdown, Some(process)) => {
                process.leaves = process.leaves.or(Some(now + LEAVING));
            }
            (Trouble::StaleView, Some(process)) => process.stale_until = until,
            (Trouble::Kill | Trouble::Pause | Trouble::Shutdown | Trouble::StaleView, None) => {}
            (Trouble::PowerCut, _) => self.cut_power(at, until, false),
            (Trouble::LostDisk, _) => self.cut_power(at, until, true),
            (Trouble::OneWayCut, _) => {
                self.network
                    .cuts
                    .insert((host, Some(other as BrokerId)), until);
            }
            (Trouble::CutFromZooKeeper, _) => {
                let link = random.pick(&[(host, None), (None, host)]);
                self.network.cuts.insert(link, until);
            }
            (Trouble::Weather, _) => {
                (self.network.loss, self.network.stragglers) =
                    (random.pick(&[0, 2, 10, 30]), random.pick(&[0, 2, 20]));
            }
            (Trouble::Outage, _) => self.zookeeper.down_until = until,
            (Trouble::Reassign, _) => self.on_some_partitions(Self::reassign),
            (Trouble::Cancel, _) => self.cancel(),
            (Trouble::MinIsr, _) => self.on_some_partitions(Self::change_min_isr),
            (Trouble::Retention, _) => self.apply_retention(at),
        }
    }

    fn on_some_partitions(&mut self, change: fn(&mut Self, usize)) {
        let count = self.zookeeper.nodes.len();
        for _ in 0..=count / 50 {
            let partition = self.network.random.below(count);
            change(self, partition);
        }
    }

    /// Stops a machine, which loses the ends of some logs, or all its logs.
    fn cut_power(&mut self, at: usize, until: Time, loses_disk: bool) {
        let (broker, random) = (&mut self.brokers[at], &mut self.network.random);
        broker.intact_since = broker.life.epoch + 1;
        for (partition, replica) in &mut broker.replicas {
            let (end, log) = (replica.log.end(), &mut replica.log);
            if loses_disk {
                *log = Records::default();
            } else {
                log.truncate(log.start.max(end - random.pick(&[0, 0, 1, 3, 20])));
            }
            if log.end() < end {
                self.oracle.lost(*partition, broker.life);
            }
        }
        broker.stop(until);
    }

    /// Asks for a move to one to four brokers, which replaces a move in progress.
    fn reassign(&mut self, partition: usize) {
        let random = &mut self.network.random;
        let mut free: Vec<BrokerId> = (0..self.brokers.len() as BrokerId).collect();
        let factor = random.pick(&[1, 2, 3, 3, 3, 4]).min(free.len());
        let target = (0..factor).map(|_| free.swap_remove(random.below(free.len())));
        self.wishes.insert(partition, target.collect());
    }

    fn cancel(&mut self) {
        for (partition, node) in self.zookeeper.nodes.iter().enumerate() {
            if node.state.is_moving() && self.network.random.percent(70) {
                self.wishes.insert(partition, node.state.origin());
            }
        }
    }

    fn change_min_isr(&mut self, partition: usize) {
        self.zookeeper
            .set_min_isr(partition, self.network.random.pick(&[1, 2, 2, 3]));
    }

    /// Deletes some or all records below one broker's high watermarks. Each replica does so on its own.
    fn apply_retention(&mut self, at: usize) {
        for (partition, replica) in &mut self.brokers[at].replicas {
            let (log, kept) = (&mut replica.log, self.network.random.pick(&[0, 0, 2, 10]));
            let old = (log.start..replica.high_watermark - kept).zip(&log.records);
            let count = old
                .take_while(|(_, record)| self.producers.expire(*partition, **record))
                .count();
            log.records.drain(..count);
            log.start += count as i64;
            self.oracle.expired(*partition, log.start);
        }
    }
}
