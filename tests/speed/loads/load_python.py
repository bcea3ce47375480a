"""Loads a topic with confluent-kafka and pyarrow: load_python.py json|avro|protobuf BROKER [confluent]

orjson, fastavro or Google's library decodes the records; with `confluent`, Confluent's Protobuf deserializer does.
"""

import gc
import io
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import fastavro
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka import OFFSET_END, Consumer, KafkaException, TopicPartition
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
    ends = consumer.offsets_for_times([TopicPartition(topic, one.partition, OFFSET_END) for one in partitions])
    remaining = sum(end.offset for end in ends)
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


def protobuf_decoder(uses_confluent: bool) -> Callable[[bytes], Any]:
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

    file, field = (
        descriptor_pb2.FileDescriptorProto(name="event.proto", syntax="proto3"),
        descriptor_pb2.FieldDescriptorProto,
    )
    message = file.message_type.add(name="Event")
    for number, (name, kind) in enumerate(SQL_COLUMNS.items(), 1):
        message.field.add(name=name, number=number, type=field.TYPE_STRING if kind == "STRING" else field.TYPE_INT64)
    event = message_factory.GetMessageClass(descriptor_pool.Default().Add(file).message_types_by_name["Event"])
    parse = event.FromString
    if uses_confluent:
        from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
        from confluent_kafka.serialization import MessageField, SerializationContext

        deserializer, context = ProtobufDeserializer(event), SerializationContext("protobuf", MessageField.VALUE)

        def parse(value: bytes) -> Any:
            # The topic's records lack the framing: the schema 1, and its first message.
            return deserializer(b"\0\0\0\0\1\0" + value, context)

    def decode(value: bytes) -> Any:
        found = parse(value)
        return {
            "event": found.event,
            "user_id": found.user_id,
            "ts": found.ts,
            "server": found.server,
            "url": found.url,
        }

    return decode


def load(topic: str, broker: str) -> None:
    decoders: dict[str, Callable[[bytes], Any]] = {"json": orjson.loads, "avro": decode_avro}
    decode = decoders.get(topic) or protobuf_decoder("confluent" in sys.argv)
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
