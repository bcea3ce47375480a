"""Writes numbered transactions with librdkafka until it is killed or fails. ledger.rs describes its notes.

An abort may purge a batch that already has its sequence numbers. librdkafka then skips or reuses them, the broker
refuses the partition's next batch, and this program fails with OUT_OF_ORDER_SEQUENCE_NUMBER or _STATE.

Arguments: BROKERS TOPIC PARTITIONS NAME LEDGER FIRST_NUMBER TIMEOUT_MS SEED
"""

import faulthandler
import itertools
import os
import random
import sys
import threading
import time
import traceback

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

brokers, topic, partitions, name, path, first_number, timeout_ms, seed = sys.argv[1:]
partitions, timeout_ms = int(partitions), int(timeout_ms)
random.seed(seed)
noted = threading.Event()
ledger = open(path, "ab", buffering=0)
connection = {
    "bootstrap.servers": brokers,
    "metadata.recovery.strategy": "none",
    "reconnect.backoff.ms": 50,
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 200,
}
consumer = Consumer({**connection, "group.id": name, "enable.auto.commit": False})


def note(line):
    ledger.write(f"{line}\n".encode())
    noted.set()


def fail(error):
    note(f"error {error}")
    os._exit(1)


def watch():
    """Ends a producer that is stuck: librdkafka may wait for minutes to send offsets to a dead coordinator."""
    while noted.wait(timeout_ms / 1000 + 2):
        noted.clear()
    faulthandler.dump_traceback()
    fail("STUCK")


def retried(call, *arguments):
    """Repeats a call for as long as librdkafka marks its error as retriable, or a group's coordinator moves."""
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable() and error.args[0].code() != KafkaError.NOT_COORDINATOR:
                raise


def note_offset():
    (found,) = retried(consumer.committed, [TopicPartition(topic, 0)])
    if found.error:
        raise KafkaException(found.error)
    note(f"offset {max(found.offset, -1)}")


def transact(producer, number):
    records = random.randrange(2, 20)
    note(f"begin {number} {records}")
    producer.begin_transaction()
    first, width = random.randrange(partitions), random.randint(2, partitions)
    for index in range(records):
        producer.produce(topic, f"{name} {number} {index}", partition=(first + index % width) % partitions)
        if random.randrange(10) == 0:
            producer.flush()
    offsets = [TopicPartition(topic, 0, number)]
    retried(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
    # Without the flush, the end of the transaction meets records that are still under way.
    if random.randrange(4) > 0:
        producer.flush()
        time.sleep(random.randrange(30) / 1000)
    if random.randrange(4) == 0:
        retried(producer.abort_transaction)
        note(f"aborted {number}")
        note_offset()
    else:
        note(f"committing {number}")
        retried(producer.commit_transaction)
        note(f"committed {number}")


threading.Thread(target=watch, daemon=True).start()
producer = Producer({**connection, "transactional.id": name, "transaction.timeout.ms": timeout_ms})
try:
    retried(producer.init_transactions)
    # Without this request, librdkafka looks a topic up at its next scan, a second later.
    producer.list_topics(topic)
    note_offset()
    for number in itertools.count(int(first_number)):
        transact(producer, number)
except KafkaException as error:
    traceback.print_exc()
    fail(error.args[0].name())
