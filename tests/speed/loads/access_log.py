"""Writes the events of events.json to events.log, as lines of a combined access log."""

import time

import orjson

AGENTS = [
    f"Mozilla/5.0 (X11; Linux x86_64; rv:{version}.0) Gecko/20100101 Firefox/{version}.0" for version in range(130, 146)
]

with open("events.json", "rb") as events, open("events.log", "w") as log:
    for event in map(orjson.loads, events):
        user, path = event["user_id"], event["url"].removeprefix("https://shop.example.com")
        client = f"10.{user >> 32}.{user >> 24 & 255}.{user >> 16 & 255}"
        when = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime(event["ts"] // 1000))
        log.write(f'{client} - - [{when}] "GET {path} HTTP/1.1" 200 {user & 65535} "-" "{AGENTS[user % 13]}"\n')
