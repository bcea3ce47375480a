"""Aborts a transaction while a batch waits for its retry, and then tries to commit the record "next".

The test that starts this program controls the network. Each printed line asks it for its next step.

Arguments: BROKERS TOPIC
"""

import faulthandler
import sys

from confluent_kafka import KafkaError, KafkaException, Producer

brokers, topic = sys.argv[1:]
errors: list[KafkaError] = []
faulthandler.dump_traceback_later(90, exit=True)
producer = Producer(
    {
        "bootstrap.servers": brokers,
        "transactional.id": topic,
        "metadata.recovery.strategy": "none",
        "reconnect.backoff.max.ms": 200,
        "error_cb": errors.append,
    }
)
producer.init_transactions()
producer.list_topics(topic)

# The first record adds the partition to the transaction, which needs a response.
producer.begin_transaction()
producer.produce(topic, "acknowledged")
producer.flush()
print("connected", flush=True)
input()

errors.clear()
producer.produce(topic, "unacknowledged", on_delivery=lambda error, _: print(error.name(), flush=True))
while not any(error.code() == KafkaError._ALL_BROKERS_DOWN for error in errors):
    producer.poll(0.05)
producer.abort_transaction()

producer.begin_transaction()
producer.produce(topic, "next")
try:
    producer.commit_transaction()
    print("committed", flush=True)
except KafkaException as error:
    print(error.args[0].name(), flush=True)

# A new producer with the same id recovers from the error.
producer = Producer({"bootstrap.servers": brokers, "transactional.id": topic})
producer.init_transactions()
producer.list_topics(topic)
producer.begin_transaction()
producer.produce(topic, "again")
producer.commit_transaction()
