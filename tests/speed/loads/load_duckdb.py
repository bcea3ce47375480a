"""Loads the file events.json with DuckDB."""

import duckdb
from events import HOUR_MS, SQL_COLUMNS

database = duckdb.connect(config={"autoinstall_known_extensions": False, "preserve_insertion_order": False})
database.execute(f"""
    COPY (SELECT *, ts // {HOUR_MS} % 24 AS hour FROM read_ndjson('events.json', columns = {SQL_COLUMNS}))
    TO 'output' (FORMAT parquet, PARTITION_BY hour, COMPRESSION zstd, COMPRESSION_LEVEL 1)
""")
