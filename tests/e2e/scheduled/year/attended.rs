//! The incidents that need a person, who follows the advice of the failed load.

use std::process::Command;
use std::time::Duration;

use super::{Year, start_broker};
use crate::harness::{assert_success, logferry, produce};

impl Year<'_> {
    pub(super) fn meet_attended_incidents(&mut self, flights: &[String]) {
        self.load_fails_before_a_rewind(flights);
        self.outage_outlasts_the_retention(flights);
        self.job_moves_to_a_new_cluster(flights);
    }

    fn produce_due(&mut self, flights: &[String]) {
        self.produce(flights, None);
        self.due = self.decodable.len();
    }

    fn load_fails_before_a_rewind(&mut self, flights: &[String]) {
        let kept = self.job.status()["newest_run"].to_string();
        self.produce_due(flights);
        self.run("load", &[]).expect(0);
        self.produce_due(flights);
        self.run("load", &["--skip", "flights-0@0"]).expect(2);
        self.hour += 1;
        self.run("rewind", &["--to", &kept]).expect(0);
        assert!(!self.is_healthy());

        self.run("load", &[]).expect(0);
        assert!(self.is_healthy());
    }

    fn outage_outlasts_the_retention(&mut self, flights: &[String]) {
        self.produce_due(flights);
        let retain =
            |bytes| assert_success(&self.broker.topics(&["config", "flights", "--set", bytes]));
        retain("retention.bytes=0");
        let mut last = logferry();
        last.args(["cat", "flights", "--last", "1", "-b", &self.broker.address]);
        last.args(["-p", &self.partition().to_string()]);
        test_support::wait_until(Duration::from_secs(60), || {
            let output = last.output().unwrap();
            output.status.success() && output.stdout.is_empty()
        })
        .unwrap();
        retain("retention.bytes=-1");
        self.run("load", &[]).expect(66).says(&["--accept-gap"]);
        assert!(!self.is_healthy());

        self.hour += 1;
        self.run("load", &["--accept-gap"]).expect(0);
        let gap = &self.job.verify()["gaps"][0];
        let named = gap["start"].as_u64().unwrap() - gap["previous_end"].as_u64().unwrap();
        self.due -= usize::try_from(named).unwrap();
        self.decodable.truncate(self.due);
        assert!(self.is_healthy());
    }

    fn job_moves_to_a_new_cluster(&mut self, flights: &[String]) {
        // The new cluster has the last hour of the old one.
        let new = start_broker(self.partitions);
        let time = jiff::Timestamp::from_second(self.hour * 3_600)
            .unwrap()
            .to_string();
        for (partition, flight) in flights.iter().take(self.partitions).enumerate() {
            for broker in [&self.broker, &new] {
                let flags = ["-p", &partition.to_string(), "--time", &time];
                assert_success(&produce(
                    &broker.address,
                    "flights",
                    &flags,
                    &[self.with_current_names(flight.clone())],
                ));
            }
            self.decodable.push(flight.clone());
        }
        self.run("load", &[]).expect(0);

        self.job.edit(&self.broker.address, &new.address);
        self.broker = new;
        self.produce_due(flights);
        let error = self.run("load", &["--accept-cluster"]).stderr;
        assert!(!self.is_healthy());

        let quoted = |start| {
            error
                .split('`')
                .find(|part| part.starts_with(start))
                .unwrap()
        };
        let folder = self.job.dir.path();
        assert_success(
            &Command::new("sh")
                .args(["-c", quoted("printf")])
                .current_dir(folder)
                .output()
                .unwrap(),
        );
        self.job.edit(
            "[source]\n",
            &(quoted("source.").replace("source.", "[source]\n") + "\n"),
        );
        self.hour += 1;
        self.run(
            "load",
            &[
                "--continue-at",
                folder.join("offsets.txt").to_str().unwrap(),
            ],
        )
        .expect(0);
        assert!(self.is_healthy());
    }
}
