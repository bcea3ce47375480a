"""Prints the number of rows and a checksum of their values and hours: checksum.py input|output"""

import sys

import duckdb
from events import HOUR_MS, SQL_COLUMNS

FILES = "output/**/*.parquet"

database = duckdb.connect(config={"autoinstall_known_extensions": False})
database.execute("SET enable_progress_bar = false")
if sys.argv[1] == "input":
    rows = f"(SELECT *, ts // {HOUR_MS} % 24 AS hour FROM read_ndjson('events.json', columns = {SQL_COLUMNS}))"
else:
    rows = f"read_parquet('{FILES}', hive_partitioning = true)"
    codecs = database.execute(f"SELECT DISTINCT compression FROM parquet_metadata('{FILES}')").fetchall()
    if codecs != [("ZSTD",)]:
        sys.exit(f"the output is compressed with {codecs}")
columns = ", ".join(SQL_COLUMNS)
print(database.execute(f"SELECT count(*), sum(hash({columns}, hour::BIGINT)) FROM {rows}").fetchone())
