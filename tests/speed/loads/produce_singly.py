"""Produces each line of flat.json as a batch of its own: produce_singly.py BROKERS TOPIC CODEC"""

import sys

from confluent_kafka import Producer

brokers, topic, codec = sys.argv[1:]
producer = Producer({"bootstrap.servers": brokers, "batch.num.messages": 1, "compression.type": codec})
with open("flat.json", "rb") as lines:
    for number, line in enumerate(lines):
        producer.produce(topic, line.rstrip(), partition=number // 1_000 % 6)
        if number % 50_000 == 0:
            producer.flush()
producer.flush()
