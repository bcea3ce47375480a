"""Runs many members of one group with confluent-kafka. ../../churn/group.rs describes the arguments and the files."""

import os
import sys
import threading
import time

from confluent_kafka import Consumer

BROKERS, NAME, ORDERS, JOURNAL = sys.argv[1:]
EVENTS = os.open(JOURNAL, os.O_WRONLY | os.O_APPEND)


def note(*words):
    os.write(EVENTS, (" ".join(map(str, words)) + "\n").encode())


def run(member, protocol, leaving):
    def noting(event):
        return lambda _, partitions: note(member, event, *[p.partition for p in partitions])

    settings = {"bootstrap.servers": BROKERS, "group.id": NAME, "group.protocol": protocol, "auto.offset.reset": "earliest"}
    if protocol == "classic":
        settings["partition.assignment.strategy"] = "range"
    try:
        consumer = Consumer(settings)
        consumer.subscribe([NAME], on_assign=noting("assigned"), on_revoke=noting("revoked"), on_lost=noting("lost"))
        while not leaving.is_set():
            message = consumer.poll(0.2)
            if message is not None and message.error():
                note(member, "failed", message.error())
            elif message is not None:
                note(member, "read", message.partition(), message.value().decode())
        consumer.close()
        note(member, "left")
    except Exception as error:
        note(member, "failed", repr(error))


def main():
    leaving, line = {}, ""
    note(0, "ready")
    with open(ORDERS) as orders:
        while True:
            line += orders.readline()
            if not line.endswith("\n"):
                time.sleep(0.02)
                continue
            (client, member, order), line = line.split(), ""
            if client == "confluent-kafka" and order == "leave":
                leaving.pop(member).set()
            elif client == "confluent-kafka":
                leaving[member] = threading.Event()
                threading.Thread(target=run, args=(member, order, leaving[member])).start()


main()
