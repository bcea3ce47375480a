//! The registry of a campaign on an Avro topic. It is killed and restarted throughout.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use broker_avro::framing::SchemaId;
use broker_registry::client::{RegistryClient, RegistrySettings, Timeouts};
use serde_json::{Value, json};

use crate::avro::{Governed, datum, framed};
use crate::harness::pause;
use crate::rng::Rng;

#[derive(Debug)]
pub(super) struct ShakyRegistry {
    pub(super) url: String,
    /// Dropping the sender ends the thread, which returns the number of kills.
    killer: Option<(mpsc::Sender<()>, JoinHandle<u64>)>,
}

impl ShakyRegistry {
    pub(super) fn start(seed: u64) -> Self {
        let (mut world, mut rng) = (Governed::start(), Rng(seed));
        let (url, (stop, stopped)) = (world.url(), mpsc::channel());
        let killer = thread::spawn(move || {
            let mut kills = 0;
            let mut time = |most: u64| Duration::from_millis(rng.below(most));
            while stopped.recv_timeout(time(2_000)) == Err(RecvTimeoutError::Timeout) {
                world.broker.kill();
                kills += 1;
                pause(time(500));
                world.broker.start_again();
            }
            kills
        });
        Self {
            url,
            killer: Some((stop, killer)),
        }
    }

    /// Registers a schema that no load knows yet, and returns its encoder. The order of its fields depends on
    /// `number`, so a record that is read with another record's schema comes out wrong.
    pub(super) fn new_writer(&self, number: u64) -> impl Fn(&Value) -> Vec<u8> + use<> {
        let mut fields = [
            ("n", "long"),
            ("ts", "long"),
            ("name", "string"),
            ("g", "string"),
        ];
        fields.rotate_left(usize::try_from(Rng(number).below(4)).unwrap());
        let fields = fields.map(|(name, of)| json!({ "name": name, "type": of }));
        let schema = json!({ "type": "record", "name": "Event", "doc": number.to_string(), "fields": fields });
        let config = RegistrySettings::at(self.url.clone());
        let patience = Duration::from_secs(60);
        let client = RegistryClient::new(
            config,
            Timeouts {
                request: patience,
                retries: patience,
            },
        );
        let text = schema.to_string();
        let registered = tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(client.register("events", &text));
        let SchemaId::Number(id) = registered.unwrap() else {
            panic!("Confluent's ids are numbers");
        };
        move |value| framed(id.try_into().unwrap(), &datum(&schema, value))
    }
}

impl Drop for ShakyRegistry {
    fn drop(&mut self) {
        if let Some((stop, killer)) = self.killer.take() {
            drop(stop);
            eprintln!(
                "the registry was killed {} times",
                killer.join().unwrap_or(0)
            );
        }
    }
}
