"""watch_delay.py CATALOG TABLE WEBHDFS RECORDS: reads each new file of a table, and prints how old its rows were."""

import sys
import time
from typing import Any
from urllib.parse import quote, urlparse
from urllib.request import urlopen

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.catalog import load_catalog


class WebHdfsFile:
    """The part of pyiceberg's InputFile that reading needs."""

    def __init__(self, location: str) -> None:
        self.location = location

    def open(self) -> Any:
        with urlopen(f"{sys.argv[3]}{quote(urlparse(self.location).path)}?op=OPEN") as response:
            return pa.BufferReader(response.read())


class WebHdfs:
    new_input = WebHdfsFile


def added_times(snapshot: Any) -> list[Any]:
    manifests = [one for one in snapshot.manifests(WebHdfs) if one.added_snapshot_id == snapshot.snapshot_id]
    paths = [entry.data_file.file_path for one in manifests for entry in one.fetch_manifest_entry(WebHdfs)]
    return [pq.ParquetFile(WebHdfsFile(path).open()).read(["ts"])["ts"].combine_chunks() for path in paths]


def main() -> None:
    catalog = load_catalog("test", uri=sys.argv[1])
    seen: set[int] = set()
    delays: list[Any] = []
    print("started", flush=True)
    while sum(map(len, delays)) < int(sys.argv[4]):
        time.sleep(0.5)
        for snapshot in catalog.load_table(sys.argv[2]).snapshots():
            if snapshot.snapshot_id not in seen and snapshot.summary.operation.value == "append":
                seen.add(snapshot.snapshot_id)
                for times in added_times(snapshot):
                    delays.append(pc.subtract(time.time(), pc.divide(times.cast("int64"), 1e6)))
    quantiles = pc.quantile(pa.chunked_array(delays), [0.5, 0.99, 1]).to_pylist()
    print("delay: median {:.1f} s, 99th percentile {:.1f} s, maximum {:.1f} s".format(*quantiles))


main()
