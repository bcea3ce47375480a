"""The schema of the events, which all scripts share."""

from pathlib import Path

HOUR_MS = 3_600_000
AVRO_SCHEMA = Path(__file__).with_name("event.avsc").read_text()
SQL_COLUMNS = {"event": "STRING", "user_id": "BIGINT", "ts": "BIGINT", "server": "STRING", "url": "STRING"}
