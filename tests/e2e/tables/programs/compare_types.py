"""Compares a table with the plain dataset of the same records: compare_types.py PLAIN TABLE [SPARK_JARS]

DuckDB reads the plain dataset, and pyiceberg or Spark the table. Prints the number of filters that gave equal rows.
"""

import datetime
import operator
import sys
from collections.abc import Callable
from typing import Any

import duckdb
import pyarrow as pa
from pyiceberg import expressions
from pyiceberg.table import StaticTable

OPERATORS = {
    "=": (operator.eq, expressions.EqualTo),
    "<": (operator.lt, expressions.LessThan),
    ">=": (operator.ge, expressions.GreaterThanOrEqual),
}
# Takes a column, an operator and a value, and returns the offsets of the matching rows.
Filter = Callable[[str, str, Any], list[int]]


def by_pyiceberg(location: str) -> tuple[pa.Table, Filter]:
    table = StaticTable.from_metadata(location)

    def matching(column: str, symbol: str, value: Any) -> list[int]:
        literal = value.isoformat() if isinstance(value, datetime.date | datetime.time) else value
        wanted = expressions.IsNull(column) if value is None else OPERATORS[symbol][1](column, literal)
        return sorted(table.scan(wanted, selected_fields=("_offset",)).to_arrow()[0].to_pylist())

    return table.scan().to_arrow(), matching


def by_spark(location: str, jars: str) -> tuple[pa.Table, Filter]:
    from spark_client import start

    spark = start(jars, ["type=hadoop", "warehouse=unused"])
    spark.read.format("iceberg").load(location).createTempView("t")

    def matching(column: str, symbol: str, value: Any) -> list[int]:
        kind = spark.table("t").select(column).dtypes[0][1]
        literal = f"x'{value.hex()}'" if isinstance(value, bytes) else f"cast('{value}' as {kind})"
        condition = f"{column} is null" if value is None else f"{column} {symbol} {literal}"
        return sorted(row[0] for row in spark.sql(f"select _offset from t where {condition}").collect())

    return spark.table("t").toArrow(), matching


def main() -> None:
    files = f"read_parquet('{sys.argv[1]}/run=*/*/*/*.parquet', union_by_name = true, hive_partitioning = false)"
    duckdb.sql("set enable_progress_bar = false; set TimeZone = 'UTC'")
    plain = duckdb.sql(
        f"select * rename (_partition as _kafka_partition) from {files} order by _offset"
    ).to_arrow_table()
    table, matching = by_spark(*sys.argv[2:4]) if len(sys.argv) > 3 else by_pyiceberg(sys.argv[2])
    assert set(table.column_names) == {*plain.column_names, "_event_time"}, table.column_names
    table, offsets, filters = table.sort_by("_offset"), plain["_offset"].to_pylist(), 0
    for name in plain.column_names:
        assert table[name].to_pylist() == plain[name].to_pylist(), (name, table[name], plain[name])
    for field in plain.flatten().schema:
        if pa.types.is_nested(field.type):
            continue
        values = plain.flatten()[field.name].to_pylist()
        present = sorted({value for value in values if value is not None})
        chosen = {present[at] for at in (0, len(present) // 2, -1)} if present else set()
        for symbol, value in [("=", None), *((symbol, value) for symbol in OPERATORS for value in chosen)]:
            compare = OPERATORS[symbol][0]
            fits = [own is None if value is None else own is not None and compare(own, value) for own in values]
            expected = [offset for offset, is_fit in zip(offsets, fits, strict=True) if is_fit]
            assert matching(field.name, symbol, value) == expected, (field.name, symbol, value)
            filters += 1
    print(filters)


if __name__ == "__main__":
    main()
