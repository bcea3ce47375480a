"""Loads a topic with confluent-kafka, orjson or fastavro, and pyarrow: load_python.py json|avro BROKER"""

import gc
import io
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fastavro
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka import Consumer, KafkaException, TopicPartition
from events import AVRO_SCHEMA, HOUR_MS, SQL_COLUMNS

ARROW_SCHEMA = pa.schema({name: pa.string() if kind == "STRING" else pa.int64() for name, kind in SQL_COLUMNS.items()})
PARSED_SCHEMA = fastavro.parse_schema(orjson.loads(AVRO_SCHEMA))
BATCH_RECORDS = 10_000


def consume(topic: str, broker: str) -> Iterator[list[bytes]]:
    """Yields the values of the topic in batches."""
    consumer = Consumer(
        {
            "bootstrap.servers": broker,
            "group.id": "speed",
            "enable.auto.commit": False,
            # With the defaults, the consumer idles whenever its queue was full, and at the end of a partition.
            "fetch.queue.backoff.ms": 10,
            "fetch.wait.max.ms": 10,
        }
    )
    partitions = [TopicPartition(topic, index, 0) for index in consumer.list_topics(topic).topics[topic].partitions]
    remaining = sum(consumer.get_watermark_offsets(partition)[1] for partition in partitions)
    consumer.assign(partitions)
    while remaining:
        messages = consumer.consume(min(remaining, BATCH_RECORDS), timeout=60)
        if not messages:
            raise TimeoutError(f"{remaining} records did not arrive")
        for message in messages:
            if message.error():
                raise KafkaException(message.error())
        remaining -= len(messages)
        yield [message.value() for message in messages]
    consumer.close()


def decode_avro(value: bytes) -> Any:
    return fastavro.schemaless_reader(io.BytesIO(value), PARSED_SCHEMA)


def load(topic: str, broker: str) -> None:
    decode = orjson.loads if topic == "json" else decode_avro
    batches = defaultdict(list)
    for values in consume(topic, broker):
        hours = defaultdict(list)
        for row in map(decode, values):
            hours[row["ts"] // HOUR_MS % 24].append(row)
        for hour, rows in hours.items():
            batches[hour].append(pa.RecordBatch.from_struct_array(pa.array(rows, pa.struct(ARROW_SCHEMA))))
    for hour, parts in batches.items():
        directory = Path(f"output/hour={hour}")
        directory.mkdir(parents=True)
        pq.write_table(
            pa.Table.from_batches(parts),
            directory / "part.parquet",
            compression="zstd",
            compression_level=1,
            use_dictionary=["event", "server"],
        )


# Rows have no reference cycles, so the collector would only cost time.
gc.disable()
load(sys.argv[1], sys.argv[2])
