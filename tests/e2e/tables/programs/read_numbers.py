"""Prints the sorted column `n` of a table without a catalog, as each engine reads it: read_numbers.py DIRECTORY"""

import json
import os
import sys

import chdb
import polars as pl
from pyiceberg.table import StaticTable


def read(directory: str) -> dict[str, list[int]]:
    table = StaticTable.from_metadata(directory)
    # ClickHouse reads only below its working directory.
    os.chdir("/")
    rows = str(chdb.query(f"select * from icebergLocal('{directory}')", "JSONEachRow"))
    return {
        "clickhouse": sorted(int(json.loads(row)["n"]) for row in rows.splitlines()),
        "polars": sorted(pl.scan_iceberg(table).collect()["n"]),
        "pyiceberg": sorted(table.scan().to_arrow()["n"].to_pylist()),
    }


if __name__ == "__main__":
    print(json.dumps(read(sys.argv[1])))
