"""Records the time of each build step or each test in a file, and prints the slowest.

usage: slowest.py build|tests INPUT RECORD

INPUT is the report of `cargo --timings`, or the output of `cargo test` with libtest's `--report-time`.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

SHOWN = 15


def build_steps(report: str) -> Iterator[tuple[float, str]]:
    units, _ = json.JSONDecoder().raw_decode(report.partition("const UNIT_DATA = ")[2])
    for unit in units:
        if unit["duration"] > 0:
            yield unit["duration"], f"{unit['name']} {unit['target'].strip()}".strip()


def tests(output: str) -> Iterator[tuple[float, str]]:
    suite = ""
    for line in re.sub(r"\x1b\S*?[mB]", "", output).splitlines():
        if started := re.match(r"\s*Running .*/(\w+)-\w+\)$", line):
            suite = started[1]
        elif ended := re.match(r"test (\S+) .*\.\.\. \w+ <([\d.]+)s>$", line):
            yield float(ended[2]), f"{suite}::{ended[1]}"


def main(kind: str, source: str, record: str) -> None:
    read, title = {"build": (build_steps, "build steps"), "tests": (tests, "tests")}[kind]
    times = sorted(read(Path(source).read_text(errors="replace")), reverse=True)
    if not times:
        return

    Path(record).parent.mkdir(parents=True, exist_ok=True)
    Path(record).write_text("".join(f"{seconds:.2f}\t{name}\n" for seconds, name in times))

    print(f"the slowest of {len(times)} {title}, which took {sum(seconds for seconds, _ in times):.0f} s ({record}):")
    for seconds, name in times[:SHOWN]:
        print(f"{seconds:8.1f} s  {name}")


if __name__ == "__main__":
    main(*sys.argv[1:])
