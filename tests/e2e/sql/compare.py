"""Compares results with DuckDB's for the flights in a CSV file: compare.py CSV STEP STATEMENTS RESULTS

Only every STEP-th flight counts. The directory RESULTS has the Arrow stream of each line of STATEMENTS, by its index.
"""

import math
import sys
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import duckdb
import pyarrow

Row = tuple[object, ...]
COLUMNS = """year, month, day, dep_time, sched_dep_time, dep_delay, arr_time, sched_arr_time, arr_delay, carrier, flight,
    tailnum, origin, dest, air_time, distance, minute, time_hour::timestamp time_hour, hour dep_hour,
    time_hour::date dt, origin airport"""


def rows_of(table: pyarrow.Table) -> list[Row]:
    def plain(value: object) -> object:
        if isinstance(value, datetime):
            return value.replace(tzinfo=None)
        return float(value) if isinstance(value, int | Decimal) else value

    return list(zip(*([plain(value) for value in column.to_pylist()] for column in table.columns)))


def are_equal(one: Row, other: Row) -> bool:
    """Sums of floats depend on their order."""
    return len(one) == len(other) and all(
        math.isclose(a, b, rel_tol=1e-9) if isinstance(a, float) and isinstance(b, float) else a == b
        for a, b in zip(one, other)
    )


def main(csv: str, step: str, statements: str, results: str) -> None:
    duckdb.sql("set enable_progress_bar = false")
    source = f"read_csv('{csv}', nullstr = 'NA', types = {{'time_hour': 'varchar'}})"
    duckdb.sql(f"create table flights as select {COLUMNS} from {source} qualify row_number() over () % {step} = 0")
    lines = Path(statements).read_text().splitlines()
    for index, statement in enumerate(lines):
        theirs = duckdb.sql(statement).to_arrow_table()
        ours = pyarrow.ipc.open_stream(Path(results, str(index)).read_bytes()).read_all()
        if statement.startswith("select *"):
            ours = ours.select(theirs.column_names)
        found, expected = rows_of(ours), rows_of(theirs)
        if "order by" not in statement.lower().rsplit(")", 1)[-1]:
            found, expected = sorted(found, key=repr), sorted(expected, key=repr)
        differences = [pair for pair in zip(found, expected) if not are_equal(*pair)]
        if differences or len(found) != len(expected):
            sys.exit(f"{statement}\n{len(found)} rows, DuckDB has {len(expected)}: {differences[:3]}")
    print(len(lines))


main(*sys.argv[1:])
