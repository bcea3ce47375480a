"""Counts the rows of one hour, and prints the result with the CPU seconds of the query, which leave out the imports.

query_hour.py pyiceberg|duckdb|duckdb-glob 2025-07-02T12
"""

import datetime
import json
import sys
import time
from pathlib import Path

import duckdb
import pyarrow.compute as pc
import pyiceberg.io.pyarrow  # noqa: F401
from pyiceberg.table import StaticTable


def by_pyiceberg(hour: datetime.datetime) -> list[int]:
    wanted = (
        f"_event_time >= '{hour.isoformat()}' and _event_time < '{(hour + datetime.timedelta(hours=1)).isoformat()}'"
    )
    table = StaticTable.from_metadata(str(Path("table/_iceberg").absolute()))
    numbers = table.scan(row_filter=wanted, selected_fields=("n",)).to_arrow()["n"]
    return [len(numbers), pc.sum(numbers).as_py()]


def by_duckdb(hour: datetime.datetime, has_glob: bool) -> list[int]:
    day, clock = f"{hour:%Y-%m-%d}", f"{hour:%H}"
    named = f"'plain/run=*/dt={day}/hour={clock}/*.parquet'"
    filtered = f"'plain/run=*/dt=*/hour=*/*.parquet' where dt = '{day}' and hour = '{clock}'"
    duckdb.sql("set enable_progress_bar = false")
    return list(duckdb.sql(f"select count(*), sum(n) from {named if has_glob else filtered}").fetchall()[0])


if __name__ == "__main__":
    start = datetime.datetime.fromisoformat(f"{sys.argv[2]}:00+00:00")
    before = time.process_time()
    result = by_pyiceberg(start) if sys.argv[1] == "pyiceberg" else by_duckdb(start, sys.argv[1] == "duckdb-glob")
    print(json.dumps([result, time.process_time() - before]))
