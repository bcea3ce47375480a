"""Times librdkafka's writes with acks=all, and prints the result as one line of JSON.

Arguments: `latency BROKERS TOPIC RECORDS`, or `gaps BROKERS TOPIC PARTITIONS`, which writes until SIGTERM.
"""

import json
import signal
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

MODE, BROKERS, TOPIC, COUNT = sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])
COMMON = {"bootstrap.servers": BROKERS, "socket.nagle.disable": True, "log_level": 0}
WRITER = {**COMMON, "acks": "all", "linger.ms": 0}
VALUE = b"v" * 100
# The client looks for a new leader every 100 ms, so that the gap is the cluster's.
EAGER = {
    "enable.idempotence": True,
    "topic.metadata.refresh.interval.ms": 100,
    "metadata.max.age.ms": 900000,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 100,
    "reconnect.backoff.max.ms": 100,
    "message.timeout.ms": 60000,
}


def latency():
    """Returns the nanoseconds from sending each record to receiving it, one record at a time."""
    producer = Producer(WRITER)
    consumer = Consumer({**COMMON, "group.id": "unused", "enable.auto.commit": False})
    _, end = consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), timeout=30)
    consumer.assign([TopicPartition(TOPIC, 0, end)])
    took = []
    for _ in range(COUNT):
        began = time.perf_counter_ns()
        producer.produce(TOPIC, VALUE, partition=0)
        message = consumer.poll(30)
        took.append(time.perf_counter_ns() - began)
        if message is None or message.error():
            sys.exit(f"no record: {message and message.error()}")
        producer.poll(0)
        time.sleep(0.0005)  # until the consumer's next fetch waits at the broker
    return took


def gaps():
    """Returns the longest milliseconds between two acknowledgements of a partition, and the failed records."""
    stop, failed, times = [], [], [[] for _ in range(COUNT)]
    signal.signal(signal.SIGTERM, lambda *_: stop.append(True))

    def delivered(error, message):
        (failed if error else times[message.partition()]).append(time.monotonic())

    def write():
        for partition in range(COUNT):
            producer.produce(TOPIC, VALUE, partition=partition, on_delivery=delivered)
        due = time.monotonic() + 0.01
        while (left := due - time.monotonic()) > 0:
            producer.poll(max(left, 0.001))

    producer = Producer({**WRITER, **EAGER})
    while min(map(len, times)) < 100:
        write()
    for acknowledged in times:
        del acknowledged[:-1]
    print("writing", flush=True)
    while not stop:
        write()
    producer.flush()
    longest = max(after - before for one in times for before, after in zip(one, one[1:]))
    return [round(longest * 1000), len(failed)]


print(json.dumps({"latency": latency, "gaps": gaps}[MODE]()))
