"""Compares loads of generated Protobuf schemas and messages with Google's library.

protobuf_oracle.py LOGFERRY BROKERS DIRECTORY FIRST_SEED END_SEED prints the number of values compared.
"""

import base64
import json
import math
import random
import struct
import subprocess
import sys
from dataclasses import dataclass
from decimal import Decimal
from importlib import resources
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka import Producer
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import DecodeError
from grpc_tools import protoc

KEYS = [f"{kind}{bits}" for kind in ["int", "uint", "sint", "fixed", "sfixed"] for bits in [32, 64]] + [
    "bool",
    "string",
]
PACKABLE = [*KEYS[:-1], "float", "double", "E"]
WRAPPERS = ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"]
WELL_KNOWN = ["Timestamp", "Duration", "Struct", *(f"{name}Value" for name in WRAPPERS)]
DEFAULTS = {"int32": "-7", "uint64": "18446744073709551615", "string": '"x\\n"', "E": "B", "double": "-inf"}
RANGES = {
    Field.CPPTYPE_INT32: (-(2**31), 2**31 - 1),
    Field.CPPTYPE_INT64: (-(2**63), 2**63 - 1),
    Field.CPPTYPE_UINT32: (0, 2**32 - 1),
    Field.CPPTYPE_UINT64: (0, 2**64 - 1),
}
MESSAGES = 60
PAIRS = MESSAGES // 3


def declaration(rng: random.Random, is_proto2: bool, name: str, number: int, types: list[str]) -> str:
    kind, shape, optional = rng.choice(types), rng.randrange(8), "optional " if is_proto2 else ""
    if shape == 0:
        return f"map<{rng.choice(KEYS)}, {kind}> {name} = {number};"
    if shape <= 2:
        packed = f" [packed = {rng.choice(['true', 'false'])}]" if kind in PACKABLE else ""
        return f"repeated {kind} {name} = {number}{packed};"
    if shape == 3:
        return f"oneof {name}_of {{ {kind} {name} = {number}; {rng.choice(types)} {name}_b = {number + 1}; }}"
    if shape == 4:
        default = f" [default = {DEFAULTS[kind]}]" if is_proto2 and kind in DEFAULTS else ""
        return f"optional {kind} {name} = {number}{default};"
    if shape == 5 and is_proto2:
        return f"optional group G{name} = {number} {{ optional {kind} inner = 1; }}"
    return f"{optional}{kind} {name} = {number};"


def schema(rng: random.Random) -> str:
    is_proto2 = rng.random() < 0.4
    lines = [f'syntax = "proto{2 if is_proto2 else 3}";', "package p;", "enum E { A = 0; B = 1; C = -5; }"]
    lines += [f'import "google/protobuf/{name}.proto";' for name in ["timestamp", "duration", "struct", "wrappers"]]
    for index in range(3):
        types = [*PACKABLE, "string", "bytes"] * 2 + [f"google.protobuf.{name}" for name in WELL_KNOWN]
        types += [f"M{other}" for other in range(index, 3)] * 4
        numbers = rng.sample([*range(1, 30, 2), 2047, 18_000, 2**29 - 2], rng.randint(3, 10))
        fields = [declaration(rng, is_proto2, f"f{at}", number, types) for at, number in enumerate(numbers)]
        lines += [f"message M{index} {{", *fields, "}"]
    return "\n".join(lines)


def message_class(path: Path) -> Any:
    compiled, known = path.with_suffix(".pb"), resources.files("grpc_tools") / "_proto"
    options = [f"-I{path.parent}", f"-I{known}", "--include_imports", f"--descriptor_set_out={compiled}"]
    assert protoc.main(["protoc", *options, path.name]) == 0
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("p.M0"))


def scalar(rng: random.Random, field: Any) -> Any:
    if field.cpp_type in RANGES:
        low, high = RANGES[field.cpp_type]
        return rng.choice([low, high, 0, 1, 128, rng.randint(low, high)])
    if field.enum_type:
        return rng.choice([0, 1, -5] if field.enum_type.is_closed else [0, 1, -5, 77])
    choices: dict[int, list[Any]] = {
        Field.TYPE_BOOL: [True, False],
        Field.TYPE_STRING: ["", "a", 'é"\\\n\0😀', "null", "x" * 200],
        Field.TYPE_BYTES: [b"", b"\0\xff", rng.randbytes(9)],
    }
    return rng.choice(choices.get(field.type, [0.0, -0.0, 0.1, math.nan, -math.inf, 1e30, rng.uniform(-9, 9)]))


def is_map(field: Any) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def fill(rng: random.Random, message: Any, depth: int) -> None:
    message.SetInParent()
    name = message.DESCRIPTOR.name
    if name == "Timestamp":
        message.seconds = rng.choice([-62_135_596_800, -1, 0, 1_700_000_000, 253_402_300_000])
        message.nanos = rng.choice([0, 5_000, 999_999_000])
    elif name == "Duration":
        message.seconds, message.nanos = rng.choice([(0, 0), (-3, -1), (315_576_000_000 - 1, 999_999_999)])
    elif name == "Struct":
        message.update(rng.choice([{}, {"a": [1.5, None, {"b": "c"}], "d": True}]))
    else:
        for field in message.DESCRIPTOR.fields:
            if rng.random() < 0.7 and (depth < 3 or not field.message_type):
                fill_field(rng, message, field, depth + 1)


def fill_field(rng: random.Random, message: Any, field: Any, depth: int) -> None:
    held = getattr(message, field.name)
    for _ in range(rng.randint(1, 3) if field.is_repeated else 1):
        if is_map(field):
            key, value = field.message_type.fields
            if value.message_type:
                fill(rng, held[scalar(rng, key)], depth)
            else:
                held[scalar(rng, key)] = scalar(rng, value)
        elif field.message_type:
            fill(rng, held.add() if field.is_repeated else held, depth)
        elif field.is_repeated:
            held.append(scalar(rng, field))
        else:
            setattr(message, field.name, scalar(rng, field))


@dataclass
class Comparison:
    """Compares Google's values with those of columns, or of JSON where `column` is None."""

    values: int = 0

    def message(self, expected: Any, found: dict[str, Any], column: Any) -> None:
        for field in expected.DESCRIPTOR.fields:
            held, ours = getattr(expected, field.name), found.get(field.name)
            inner = None if column is None else column.field(field.name).type
            if is_map(field):
                keyed = {key if isinstance(key, str) else json.dumps(key): held[key] for key in held}
                entries = list(ours.items() if isinstance(ours, dict) else ours or [])
                assert sorted(keyed) == sorted(key for key, _ in entries), (field.name, held, ours)
                for key, entry in entries:
                    self.value(field.message_type.fields[1], keyed[key], entry, inner and inner.item_type)
            elif field.is_repeated:
                for element, our_element in zip(held, found[field.name], strict=True):
                    self.value(field, element, our_element, inner and inner.value_type)
            elif field.has_presence and not expected.HasField(field.name) and not field.has_default_value:
                assert ours is None, (field.name, ours)
            else:
                self.value(field, held, ours, inner)

    def value(self, field: Any, expected: Any, found: Any, column: Any) -> None:
        name = field.message_type.name if field.message_type else ""
        if name.endswith("Value"):
            return self.value(field.message_type.fields[0], expected.value, found, column)
        if name and name not in WELL_KNOWN:
            if column is not None and pa.types.is_struct(column):
                return self.message(expected, found, column)
            return self.message(expected, found if column is None else json.loads(found), None)
        if name == "Struct":
            expected, found = json_format.MessageToDict(expected), found if column is None else json.loads(found)
        elif name == "Timestamp" and column is None:
            parsed = type(expected)()
            parsed.FromJsonString(found)
            expected, found = expected.ToNanoseconds(), parsed.ToNanoseconds()
        elif name == "Timestamp":
            expected, found = expected.ToDatetime(), found.replace(tzinfo=None)
        elif name == "Duration":
            expected, found = Decimal(expected.ToNanoseconds()).scaleb(-9), Decimal(str(found).removesuffix("s"))
        elif field.enum_type:
            symbol = field.enum_type.values_by_number.get(expected)
            expected, found = symbol.name if symbol else str(expected), str(found)
        elif field.type == Field.TYPE_BYTES and column is None:
            found = base64.b64decode(found)
        elif isinstance(expected, float):
            width = "f" if field.type == Field.TYPE_FLOAT else "d"
            expected, found = (
                "NaN" if math.isnan(number) else struct.pack(width, number) for number in (expected, float(found))
            )
        assert expected == found, (field.full_name, expected, found)
        self.values += 1
        return None


def has_known_fields_only(message: Any) -> bool:
    size = message.ByteSize()
    message.DiscardUnknownFields()
    return bool(message.ByteSize() == size)


def records(rng: random.Random, kind: Any) -> list[bytes]:
    """Returns messages, pairs of them that a reader must merge, and messages without their end."""
    found = []
    for _ in range(MESSAGES):
        message = kind()
        fill(rng, message, 0)
        found.append(message.SerializeToString())
    pairs = [rng.choice(found) + rng.choice(found) for _ in range(PAIRS)]
    return found + pairs + [whole[: rng.randint(0, len(whole))] for whole in found[:10]]


def check(seed: int, logferry: str, brokers: str, directory: Path, comparison: Comparison) -> None:
    rng, topic, file = random.Random(seed), f"p{seed}", directory / f"p{seed}.proto"
    file.write_text(schema(rng))
    kind = message_class(file)
    subprocess.run([logferry, "topics", "--brokers", brokers, "create", topic, "--partitions", "1"], check=True)
    producer, expected = Producer({"bootstrap.servers": brokers}), {}
    for offset, record in enumerate(records(rng, kind)):
        producer.produce(topic, record)
        try:
            expected[offset] = kind.FromString(record)
        except DecodeError:
            pass
    assert producer.flush(60) == 0
    job, dataset = directory / f"{topic}.toml", directory / topic
    # Odd seeds read the descriptor set that `protoc` wrote.
    source = file.with_suffix(".pb") if seed % 2 else file
    job.write_text(
        f"source = {{ brokers = ['{brokers}'], topics = ['{topic}'] }}\noutput.dataset = '{dataset}'\n"
        f"records = {{ format = 'protobuf', schema_file = '{source}', types = ['p.M0'], bad_records = 'reject' }}\n"
        "limits.max_rejected_percent = 100\n"
    )
    load = subprocess.run([logferry, "load", "--create", job], capture_output=True, text=True, check=False)
    assert load.returncode == 0, load.stderr
    table = pa.concat_tables(pq.ParquetFile(part).read() for part in dataset.glob("run=*/dt=*/*/*.parquet"))
    rows = {row["_offset"]: row for row in table.to_pylist()}
    assert sorted(rows) == sorted(expected), "the libraries reject different records"
    for offset, message in expected.items():
        comparison.message(message, rows[offset], table.schema)
        # A pair also has a rest if it repeats a single field.
        is_pair, is_whole = MESSAGES <= offset < MESSAGES + PAIRS, has_known_fields_only(message)
        assert is_whole == (rows[offset]["_rest"] is None) or (is_pair and is_whole)


def main() -> None:
    logferry, brokers, directory, first, end = sys.argv[1:]
    comparison = Comparison()
    for seed in range(int(first), int(end)):
        print(f"seed {seed}", file=sys.stderr)
        check(seed, logferry, brokers, Path(directory), comparison)
    print(comparison.values)


main()
