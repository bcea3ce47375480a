"""Loads SHAPE.json into `output`, or describes that: load_shape.py polars | duckdb | clickhouse | digest SHAPE

The loaders infer their columns from as few lines as give the right ones, and take the row out of a change event.
`digest` prints the output's rows, its bytes, and a hash of its values.
"""

import sys
from pathlib import Path
from typing import Any

INPUT = f"{sys.argv[2]}.json"
OUTPUT = "output/part.parquet"
HAS_CHANGES = sys.argv[2] == "changes"
SAMPLE_LINES = 400


def load_with_polars() -> None:
    import polars as pl

    def writable(kind: Any) -> Any:
        """Parquet has no struct without fields."""
        if isinstance(kind, pl.Struct):
            return pl.Struct({name: writable(inner) for name, inner in kind}) if kind.fields else pl.String
        return pl.List(writable(kind.inner)) if isinstance(kind, pl.List) else kind

    inferred = pl.scan_ndjson(INPUT, infer_schema_length=SAMPLE_LINES).collect_schema()
    rows = pl.scan_ndjson(INPUT, schema={name: writable(kind) for name, kind in inferred.items()})
    if HAS_CHANGES:
        rows = rows.select(pl.coalesce("after", "before"), "op", pl.col("source").struct["ts_ms"], "source")
        rows = rows.unnest("after")
    rows.sink_parquet(OUTPUT, compression="zstd", compression_level=1)


def query(statement: str) -> Any:
    import duckdb

    database = duckdb.connect(config={"autoinstall_known_extensions": False, "preserve_insertion_order": False})
    return database.execute(f"SET enable_progress_bar = false; {statement}").fetchall()


def load_with_duckdb() -> None:
    columns = "unnest(coalesce(after, before)), op, source.ts_ms, source" if HAS_CHANGES else "*"
    # Without these options, DuckDB makes one map of all rare fields.
    options = f"sample_size = {SAMPLE_LINES}, field_appearance_threshold = 0, map_inference_threshold = -1"
    query(f"""COPY (SELECT {columns} FROM read_ndjson('{INPUT}', {options}))
              TO '{OUTPUT}' (FORMAT parquet, COMPRESSION zstd, COMPRESSION_LEVEL 1)""")


def load_with_clickhouse() -> None:
    import chdb

    columns = "untuple(if(op = 'd', before, after)) AS row, op, source.ts_ms AS time, source" if HAS_CHANGES else "*"
    chdb.query(f"""INSERT INTO FUNCTION file('{OUTPUT}', Parquet) SELECT {columns} FROM file('{INPUT}', JSONEachRow)
                   SETTINGS input_format_max_rows_to_read_for_schema_inference = {SAMPLE_LINES},
                   output_format_parquet_compression_method = 'zstd', output_format_compression_level = 1,
                   output_format_parquet_write_bloom_filter = 0""")


def digest() -> None:
    size = sum(file.stat().st_size for file in Path("output").rglob("*.parquet"))
    # Only the outputs of logferry's builds are compared, because the other loaders infer other types.
    values = "0" if Path(OUTPUT).exists() else "sum(hash(stored)) % 1000000000000000003"
    [(rows, hashed)] = query(f"SELECT count(*), {values} FROM 'output/**/*.parquet' stored")
    print([rows, size, hashed])


Path("output").mkdir(exist_ok=True)
COMMANDS = {"polars": load_with_polars, "duckdb": load_with_duckdb, "clickhouse": load_with_clickhouse}
COMMANDS.get(sys.argv[1], digest)()
