"""Loads the file events.json or events.avro with polars: load_polars.py json|avro"""

import sys

import polars as pl
from events import HOUR_MS, SQL_COLUMNS

if sys.argv[1] == "json":
    schema = {name: pl.String if kind == "STRING" else pl.Int64 for name, kind in SQL_COLUMNS.items()}
    rows = pl.scan_ndjson("events.json", schema=schema)
else:
    # polars has no streaming reader for Avro.
    rows = pl.read_avro("events.avro").lazy()
output = pl.PartitionBy("output", key={"hour": pl.col("ts") // HOUR_MS % 24}, include_key=False)
rows.sink_parquet(output, compression="zstd", compression_level=1, mkdir=True)
