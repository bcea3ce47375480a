"""Prints the share of a merged table's bytes that each program reads to find one user: find_user.py LOGFERRY

The bytes are all that the kernel has counted for the process, so logferry's include its job file and the metadata.
"""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import duckdb

FILES = list(Path("table/_iceberg/data").rglob("*.parquet"))
SIZE = sum(file.stat().st_size for file in FILES)
ROWS = f"read_parquet({[str(file) for file in FILES]})"


def bytes_read() -> int:
    """Includes the children that have ended."""
    return int(Path("/proc/self/io").read_text().split()[1])


def measure(name: str, count_rows: Callable[[], int], expected: int) -> None:
    before = bytes_read()
    assert count_rows() == expected, name
    print(f"{name}: {expected} rows, {(bytes_read() - before) / SIZE:.2%} of {SIZE} bytes")


def logferry(*arguments: str) -> str:
    return subprocess.check_output([sys.argv[1], *arguments], text=True)


counts = dict(duckdb.sql(f"select user_id, count(*) from {ROWS} group by 1").fetchall())
user = sorted(counts)[len(counts) // 3]
absent = next(number for number in range(user, sys.maxsize) if number not in counts)
rows_of_user = f"select * from {{}} where user_id = {user}"
sql = ("sql", "--job", "job.toml", "--no-tail", "--output", "json", rows_of_user.format("job"))
erase = ("erase", "job.toml", "--json", "--field", "user_id", "--value", str(absent))

measure(
    "DuckDB",
    lambda: duckdb.connect().execute("create table t as " + rows_of_user.format(ROWS)).fetchall()[0][0],
    counts[user],
)
measure("logferry sql", lambda: len(logferry(*sql).splitlines()), counts[user])
measure(f"erase of {absent}, up to {max(counts)}", lambda: json.loads(logferry(*erase))["rows"], 0)
