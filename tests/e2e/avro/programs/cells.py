"""Prints the rows of each dataset by offset, as pyarrow reads them, in the form that Oracle.java gives to Java's."""

import glob
import json
import struct
import sys

import pyarrow as pa
import pyarrow.parquet as pq


def cell(value):
    kind = value.type
    if not value.is_valid:
        return None
    if pa.types.is_struct(kind):
        return without_nulls((name, cell(inner)) for name, inner in value.items())
    if pa.types.is_map(kind):
        return {entry[0].as_py(): cell(entry[1]) for entry in value.values}
    if pa.types.is_list(kind):
        return [cell(item) for item in value.values]
    if pa.types.is_temporal(kind):
        return value.value
    if pa.types.is_float32(kind):
        return "f%d" % struct.unpack("i", struct.pack("f", value.as_py()))
    if pa.types.is_float64(kind):
        return "d%d" % struct.unpack("q", struct.pack("d", value.as_py()))
    if pa.types.is_decimal(kind):
        return format(value.as_py(), "f")
    if pa.types.is_binary(kind):
        return "0x" + value.as_py().hex()
    return value.as_py()


def without_nulls(pairs):
    return {name: value for name, value in pairs if value is not None}


def rows(dataset):
    for path in glob.glob(dataset + "/run=*/dt=*/*/*.parquet"):
        table = pq.ParquetFile(path).read()
        for at in range(len(table)):
            yield without_nulls((name, cell(table[name][at])) for name in table.column_names)


print(json.dumps([{row["_offset"]: row for row in rows(dataset)} for dataset in sys.argv[1:]]))
