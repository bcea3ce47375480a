"""Reads and changes Iceberg tables through pyiceberg. Each line of input is a JSON array, and gets one line of JSON."""

import json
import logging
import sys
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from hive_metastore.ttypes import GetTableRequest
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.schema import Schema
from pyiceberg.table import StaticTable, Table
from pyiceberg.transforms import parse_transform
from pyiceberg.typedef import Record
from pyiceberg.types import LongType, NestedField
from thrift.Thrift import TApplicationException


def catalog_at(address: str) -> Catalog:
    return load_catalog("test", uri=address.partition("#")[0], **file_properties(address))


def file_properties(address: str) -> dict[str, str]:
    """Returns the properties for a bucket, which follow a `#` as JSON."""
    return dict(json.loads(address.partition("#")[2] or "[]"))


def open_table(address: str, name: str) -> Table:
    if not address.partition("#")[0]:
        return StaticTable.from_metadata(name, file_properties(address))
    catalog = catalog_at(address)
    try:
        return catalog.load_table(name)
    except TApplicationException:
        # Hive 4.0.1 has dropped the call `get_table`, which pyiceberg uses.
        with catalog._client as client:
            stored = client.get_table_req(GetTableRequest(*name.split("."))).table
        return StaticTable.from_metadata(stored.parameters["metadata_location"])


def select(table: Table, columns: list[str], row_filter: str = "true") -> list[list[Any]]:
    rows = table.scan(row_filter=row_filter).to_arrow().sort_by("_offset").to_pylist()
    return [[row[name] for name in columns] for row in rows]


def snapshots(table: Table, *known: int) -> list[dict[str, Any]]:
    """Returns the run and the sorted offsets of each snapshot whose id is not known."""
    found = []
    for snapshot in (one for one in table.snapshots() if one.snapshot_id not in known):
        rows = table.scan(snapshot_id=snapshot.snapshot_id, selected_fields=("_offset",)).to_arrow()
        offsets = sorted(rows["_offset"].drop_null().to_pylist())
        ids = {"id": snapshot.snapshot_id, "parent": snapshot.parent_snapshot_id}
        found.append({**ids, "ends": snapshot.summary["logferry.offsets"], "offsets": offsets})
    return found


def files(table: Table) -> list[dict[str, Any]]:
    """Returns the partition of each file, and whether its event times are in order."""
    found = []
    for task in table.scan().plan_files():
        times = pq.ParquetFile(task.file.file_path.removeprefix("file://")).read(["_event_time"])[0].drop_null()
        found.append({"partition": str(task.file.partition), "sorted": times.equals(times.sort())})
    return found


def layout(table: Table) -> dict[str, Any]:
    """Returns the table's sort order, and for each file the id of its order and its column `n`."""
    files = [task.file for task in table.scan().plan_files()]
    numbers = (pq.ParquetFile(table.io.new_input(file.file_path).open()).read(["n"])[0].to_pylist() for file in files)
    return {"order": table.sort_order().order_id, "ids": [file.sort_order_id for file in files], "n": list(numbers)}


def holding(directory: str, needle: str) -> list[str]:
    """Returns the files with this text in their bytes, or in their rows once they are decompressed."""
    from pyiceberg.avro.file import AvroFile
    from pyiceberg.io.pyarrow import PyArrowFileIO

    def text(path: Path) -> str:
        content = path.read_bytes()
        if content.startswith(b"PAR1") and content.endswith(b"PAR1"):
            return repr(content) + repr(pq.ParquetFile(path).read().to_pylist())
        if content.startswith(b"Obj\x01") and path.parent.name == "metadata":
            with AvroFile(PyArrowFileIO().new_input(str(path))) as records:
                return repr(list(records))
        return repr(content)

    return [str(path) for path in Path(directory).rglob("*") if path.is_file() and needle in text(path)]


def import_hive_files(catalog: Catalog, name: str, stored_mail: str = "mail") -> None:
    """Creates a table as Spark's `add_files` does: its files have neither field ids nor the partition's columns."""
    users = pa.Table.from_pylist(
        [
            {"n": n, "mail": f"m{n}", "home": {"town": f"t{n}"}, "visits": [{"page": f"p{n}"}], "retired": n}
            for n in range(100, 108)
        ]
    )
    users = users.append_column("age", users["n"].cast(pa.int8()))
    table = catalog.create_table(name, pa.schema([("country", pa.string()), ("day", pa.date32()), *users.schema]))
    table.update_spec().add_identity("country").add_identity("day").commit()
    mapping = {"schema.name-mapping.default": table.schema().name_mapping.model_dump_json()}
    with table.transaction() as changes, changes.set_properties(mapping).update_snapshot().fast_append() as append:
        for country, rows in (("de", [0, 5]), ("de", [1, 2]), ("de", [3, 4]), ("fr", [6, 7])):
            path = Path(table.location().removeprefix("file://"), f"hive-{rows[0]}.parquet")
            pq.write_table(users.take(rows).rename_columns({"mail": stored_mail}), path)
            file = DataFile.from_args(
                content=DataFileContent.DATA,
                file_path=path.as_uri(),
                file_format=FileFormat.PARQUET,
                partition=Record(country, (date(2020, 2, 29) - date(1970, 1, 1)).days),
                record_count=len(rows),
                file_size_in_bytes=path.stat().st_size,
            )
            append.append_data_file(file)


def partition(table: Table, fields: list[list[str]]) -> None:
    """Replaces the partitioning by pairs of a transform and a column."""
    with table.update_spec() as update:
        for field in table.spec().fields:
            update.remove_field(field.name)
        for transform, column in fields:
            update.add_field(column, parse_transform(transform))


def codecs(table: Table) -> list[str]:
    files = (table.io.new_input(task.file.file_path).open() for task in table.scan().plan_files())
    return sorted({pq.read_metadata(file).row_group(0).column(0).compression for file in files})


def change(table: Table, action: str, *values: Any) -> None:
    if action == "rollback":
        table.manage_snapshots().rollback_to_snapshot(table.snapshots()[values[0]].snapshot_id).commit()
    elif action == "tag":
        table.manage_snapshots().create_tag(table.snapshots()[-1].snapshot_id, values[0]).commit()
    elif action == "restore":
        table.manage_snapshots().set_current_snapshot(ref_name=values[0]).commit()
    elif action == "delete":
        table.delete(values[0])
    elif action == "compact":
        rows = table.scan().to_arrow()
        table.overwrite(rows)
    elif action == "postpone":
        rows = table.scan(row_filter=values[0]).to_arrow()
        moved = [{**row, "_event_time": row["_event_time"] + timedelta(days=3)} for row in rows.to_pylist()]
        table.overwrite(pa.Table.from_pylist(moved, rows.schema), values[0])
    elif action == "clear_offsets":
        rows = table.scan(row_filter=values[0]).to_arrow()
        cleared = [{**row, "_offset": None} for row in rows.to_pylist()]
        table.overwrite(pa.Table.from_pylist(cleared, rows.schema), values[0])
    elif action == "append":
        table.append(pa.Table.from_pylist([values[0]], table.schema().as_arrow()))
    elif action == "expire":
        named = {ref.snapshot_id for ref in table.refs().values()}
        older = [snapshot.snapshot_id for snapshot in table.snapshots() if snapshot.snapshot_id not in named]
        table.maintenance.expire_snapshots().by_ids(older).commit()
    elif action == "shorten_metadata_log":
        for length in ("1", "10"):
            table.transaction().set_properties({"write.metadata.previous-versions-max": length}).commit_transaction()
    elif action == "register":
        catalog_at(values[0]).register_table(values[1], table.metadata_location)
    elif action == "partition":
        partition(table, *values)
    elif action == "commit_as_sink":
        table.append(table.schema().as_arrow().empty_table(), {"kafka.connect.commit-id": "1"})
    elif action == "sort_descending":
        table.update_sort_order().desc(values[1], parse_transform(values[0])).commit()
    elif action == "widen":
        table.update_schema().update_column(values[0], LongType()).commit()
    elif action == "rename":
        table.update_schema().rename_column(*values).commit()
    elif action == "drop_column":
        table.update_schema().delete_column(values[0]).commit()
    elif action == "add_column":
        table.update_schema(allow_incompatible_changes=True).add_column(
            values[0], LongType(), required=values[1]
        ).commit()
    else:
        raise ValueError(action)


def answer(address: str, name: str, command: str, *values: Any) -> Any:
    if command == "holding":
        return holding(*values)
    if command == "import_hive_files":
        return import_hive_files(catalog_at(address), name, *values)
    if command == "drop":
        return catalog_at(address).drop_table(name)
    if command == "rename_table":
        return catalog_at(address).rename_table(name, values[0]).location()
    if command == "create":
        columns = pa.schema([(column, pa.type_for_alias(alias)) for column, alias in values[0].items()])
        return catalog_at(address).create_table(name, columns).location()
    if command == "define":
        fields = [NestedField(number, *column) for number, column in enumerate(values[0], 1)]
        return catalog_at(address).create_table(name, Schema(*fields), properties=values[1]).location()
    table = open_table(address, name)
    if command == "describe":
        types = {field.name: str(field.field_type) for field in table.schema().fields}
        return {"types": types, "specs": len(table.specs()), "codecs": codecs(table)}
    if command == "plan":
        return [task.file.file_path for task in table.scan(row_filter=values[0]).plan_files()]
    if command == "select":
        return select(table, *values)
    if command == "snapshots":
        return snapshots(table, *values)
    if command == "layout":
        return layout(table)
    if command == "files":
        return files(table)
    return change(table, command, *values)


if __name__ == "__main__":
    # It would warn of each old metadata file that the catalog has deleted first.
    logging.getLogger("pyiceberg").setLevel(logging.ERROR)
    for line in sys.stdin:
        print(json.dumps(answer(*json.loads(line)), default=str), flush=True)
