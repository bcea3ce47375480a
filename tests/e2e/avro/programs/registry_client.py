"""confluent-kafka against a registry: registry_client.py URL BROKERS. Leaves two records in the topic `t`."""

import json
import sys

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext

url, brokers = sys.argv[1:]


def client():
    """Returns a client with an empty cache."""
    return SchemaRegistryClient({"url": url})


def record(name, *fields, references=()):
    return Schema(json.dumps({"type": "record", "name": name, "fields": fields}), "AVRO", list(references))


def refused(code, call):
    try:
        raise AssertionError(f"expected {code}, got {call()}")
    except SchemaRegistryError as refusal:
        assert refusal.error_code == code, refusal


a = {"name": "a", "type": "int"}
one, two = record("P", a), record("P", a, {"name": "b", "type": "int", "default": 0})
breaking = record("P", a, {"name": "c", "type": "int"})
first, second = client().register_schema("py", one), client().register_schema("py", two, normalize_schemas=True)
assert json.loads(client().get_schema(first).schema_str) == json.loads(one.schema_str)
assert client().lookup_schema("py", two).schema_id == client().get_latest_version("py").schema_id == second
assert not client().test_compatibility("py", breaking)
refused(409, lambda: client().register_schema("py", breaking))
client().set_compatibility("py", "NONE")
assert client().get_compatibility("py") == "NONE"
client().register_schema("py", breaking)
assert client().delete_version("py", 3) == 3
assert client().get_versions("py") == [1, 2]
assert client().delete_subject("py") == [1, 2]
client().delete_subject("py", permanent=True)
assert "py" not in client().get_subjects()
refused(40403, lambda: client().get_schema(first))

client().register_schema("part", record("P", a, {"name": "text", "type": "string"}))
outer = record("Outer", {"name": "part", "type": "P"}, references=[SchemaReference("P", "part", 1)])
producer = Producer({"bootstrap.servers": brokers})
for number, conf in enumerate([{}, {"schema.id.serializer": header_schema_id_serializer}]):
    context, value = SerializationContext("t", MessageField.VALUE, []), {"part": {"a": number, "text": "long enough"}}
    encoded = AvroSerializer(client(), outer, conf=conf)(value, context)
    assert bool(context.headers) == bool(conf)
    assert AvroDeserializer(client())(encoded, context) == value
    producer.produce("t", encoded, headers=context.headers)
assert producer.flush(30) == 0
