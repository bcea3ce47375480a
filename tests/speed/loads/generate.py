"""Writes one day of events, in the order of time, to events.json and events.avro: generate.py RECORDS"""

import random
import sys
from collections.abc import Iterator

import fastavro
import orjson
from events import AVRO_SCHEMA, HOUR_MS

MIDNIGHT_MS = 1_767_225_600_000
KINDS = ["page_view", "impression", "click", "search", "sign_in", "order"]


def generate(records: int) -> Iterator[dict[str, str | int]]:
    bits = random.Random(0).getrandbits
    for index in range(records):
        yield {
            "event": KINDS[bits(16) % len(KINDS)],
            "user_id": bits(40),
            "ts": MIDNIGHT_MS + index * 24 * HOUR_MS // records,
            "server": f"frontend-{bits(8):03}.example.com",
            "url": f"https://shop.example.com/categories/{bits(8)}/products/{bits(20)}?session={bits(64):016x}",
        }


with open("events.json", "w+b") as lines, open("events.avro", "wb") as container:
    lines.writelines(orjson.dumps(event) + b"\n" for event in generate(int(sys.argv[1])))
    lines.seek(0)
    fastavro.writer(container, orjson.loads(AVRO_SCHEMA), map(orjson.loads, lines), sync_interval=1 << 20)
