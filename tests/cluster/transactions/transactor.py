"""Writes numbered transactions with librdkafka until it is killed. ledger.rs describes its notes.

Arguments: BROKERS TOPIC PARTITIONS NAME LEDGER FIRST_NUMBER TIMEOUT_MS SEED
"""

import faulthandler
import os
import random
import sys
import threading
import time
import traceback

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

# Seconds without a note after which the client counts as stuck. After a broker's death, also Apache Kafka's,
# librdkafka sometimes stays in one call for minutes.
PATIENCE = 15

brokers, topic, partitions, name, path, next_number, timeout_ms, seed = sys.argv[1:]
partitions, next_number = int(partitions), int(next_number)
random.seed(f"{seed} {next_number}")
noting, noted = threading.RLock(), threading.Event()
ledger = open(path, "ab", buffering=0)
connection = {
    "bootstrap.servers": brokers,
    "reconnect.backoff.ms": 50,
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 200,
}
consumer = Consumer({**connection, "group.id": name, "enable.auto.commit": False})


def note(line):
    with noting:
        ledger.write(f"{line}\n".encode())
    noted.set()


def start_over(error):
    """Replaces the program, and with it the clients, under the same pid."""
    with noting:
        note(f"error {error}")
        os.execv(sys.executable, [*sys.orig_argv[:-3], str(next_number), timeout_ms, seed])


def watch():
    while noted.wait(PATIENCE):
        noted.clear()
    faulthandler.dump_traceback()
    start_over("STUCK")


def retried(call, *arguments):
    """Repeats a call for as long as librdkafka marks its error as retriable."""
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def note_offset():
    (found,) = consumer.committed([TopicPartition(topic, 0)])
    if found.error:
        raise KafkaException(found.error)
    note(f"offset {max(found.offset, -1)}")


def transact(producer):
    global next_number
    records = random.randrange(2, 20)
    with noting:
        number, next_number = next_number, next_number + 1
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
producer = Producer({**connection, "transactional.id": name, "transaction.timeout.ms": int(timeout_ms)})
try:
    retried(producer.init_transactions)
    # Without this request, librdkafka looks a topic up at its next scan, a second later.
    producer.list_topics(topic)
    note_offset()
    while True:
        transact(producer)
except KafkaException as error:
    traceback.print_exc()
    start_over(error.args[0].name())
