"""Writes one version of an order with confluent-kafka's three serializers, to the topics avro, protobuf and json.

serializers.py REGISTRY BROKERS DIRECTORY VERSION
"""

import importlib
import json
import sys
from importlib import resources
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from grpc_tools import protoc

# The fields beside `id` and `user`: the name, the Protobuf number and declaration, the types in Avro and JSON Schema.
AMOUNT = ("amount", 3, "optional int32", "int", {"type": "integer"})
WIDE_AMOUNT = ("amount", 3, "optional int64", "long", {"type": "integer"})
NOTE = ("note", 4, "optional string", "string", {"type": "string"})
TAGS = ("tags", 5, "repeated string", {"type": "array", "items": "string"}, {"type": "array", "items": NOTE[4]})
VERSIONS: list[tuple[list[Any], dict[str, Any]]] = [
    ([AMOUNT], {"id": 1, "user": {"name": "ada"}, "amount": 5}),
    ([WIDE_AMOUNT, NOTE], {"id": 2, "user": {"name": "bob"}, "amount": 5_000_000_000, "note": "é"}),
    ([NOTE, TAGS], {"id": 3, "user": {"name": "cy"}, "note": "n", "tags": ["a", "b"]}),
]


def avro_schema(fields: list[Any]) -> str:
    user = {"type": "record", "name": "User", "fields": [{"name": "name", "type": "string"}]}
    more = [{"name": field[0], "type": ["null", field[3]], "default": None} for field in fields]
    both = [{"name": "id", "type": "long"}, {"name": "user", "type": user}]
    return json.dumps({"type": "record", "name": "Order", "fields": both + more})


def json_schema(fields: list[Any]) -> str:
    user = {"type": "object", "properties": {"name": {"type": "string"}}}
    properties = {"id": {"type": "integer"}, "user": user} | {field[0]: field[4] for field in fields}
    return json.dumps({"title": "Order", "type": "object", "properties": properties, "required": ["id"]})


def protobuf_class(fields: list[Any], directory: Path) -> Any:
    """The message is nested, behind a map, in the second message of a file with imports."""
    more = "".join(f"{field[2]} {field[0]} = {field[1]};" for field in fields)
    (directory / "user.proto").write_text('syntax = "proto3"; package shop; message User { string name = 1; }')
    (directory / "order.proto").write_text(
        'syntax = "proto3"; package shop; import "user.proto"; import "google/protobuf/timestamp.proto";'
        "message First { google.protobuf.Timestamp at = 1; } message Outer { map<string, string> labels = 1;"
        f"message Order {{ int64 id = 1; User user = 2; {more} }} }}"
    )
    known = resources.files("grpc_tools") / "_proto"
    options = [f"-I{directory}", f"-I{known}", f"--python_out={directory}"]
    assert protoc.main(["protoc", *options, "user.proto", "order.proto"]) == 0
    sys.path.insert(0, str(directory))
    sys.dont_write_bytecode = True
    return importlib.import_module("order_pb2").Outer.Order


def main() -> None:
    url, brokers, directory, version = sys.argv[1:]
    fields, order = VERSIONS[int(version) - 1]
    registry, producer = SchemaRegistryClient({"url": url}), Producer({"bootstrap.servers": brokers})
    message = protobuf_class(fields, Path(directory))
    writers: dict[str, tuple[Any, Any]] = {
        "avro": (AvroSerializer(registry, avro_schema(fields)), order),
        "json": (JSONSerializer(json_schema(fields), registry), order),
        "protobuf": (ProtobufSerializer(message, registry), message(**order)),
    }
    for topic, (serializer, value) in writers.items():
        producer.produce(topic, serializer(value, SerializationContext(topic, MessageField.VALUE)))
    assert producer.flush(60) == 0


main()
