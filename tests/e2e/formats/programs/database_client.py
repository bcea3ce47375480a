"""Changes a database, and compares its tables with Iceberg tables. Arguments: the kind of database, and its port.

Each line is a JSON list: ["run", STATEMENT], or ["compare", TABLE, LOCATION]. The answer is null, or else the difference.
"""

import datetime
import decimal
import json
import sys
import time
import uuid
from typing import Any

import bson
import psycopg
import pymongo
import pymysql
from bson import json_util
from psycopg.types.string import TextLoader
from pyiceberg.table import StaticTable

Row = dict[str, Any]


class Relational:
    def __init__(self, connection: Any) -> None:
        self.cursor = connection.cursor()

    def run(self, statements: str) -> None:
        for statement in statements.split(";"):
            self.cursor.execute(statement)

    def rows(self, table: str) -> list[Row]:
        self.cursor.execute(f"select * from {table}")
        names = [column[0] for column in self.cursor.description]
        return [dict(zip(names, row, strict=True)) for row in self.cursor.fetchall()]


class Documents:
    def __init__(self, port: int) -> None:
        client: Any = pymongo.MongoClient("127.0.0.1", port, directConnection=True)
        client.admin.command("replSetInitiate", {"_id": "test", "members": [{"_id": 0, "host": f"127.0.0.1:{port}"}]})
        for _ in range(600):
            if not client.admin.command("hello")["isWritablePrimary"]:
                time.sleep(0.1)
        self.database = client.test

    def run(self, command: str) -> None:
        answer = self.database.command(json_util.loads(command))
        if "writeErrors" in answer:
            raise ValueError(answer)

    def rows(self, table: str) -> list[Row]:
        return list(self.database[table].find())


def is_equal(source: Any, copy: Any, is_document: bool) -> bool:
    """Allows for the manual's mapping of types."""
    if isinstance(source, dict) and isinstance(copy, dict):
        has_names = is_document or source.keys() == copy.keys()
        return has_names and all(is_equal(source.get(name), copy.get(name), is_document) for name in {*source, *copy})
    if isinstance(source, list) and isinstance(copy, list):
        return len(source) == len(copy) and all(is_equal(a, b, is_document) for a, b in zip(source, copy, strict=True))
    if isinstance(source, uuid.UUID | bson.ObjectId | bson.Decimal128):
        return is_equal(str(source), copy, is_document)
    if isinstance(source, datetime.datetime) and isinstance(copy, datetime.datetime):
        return source.replace(tzinfo=None) == copy.replace(tzinfo=None)
    if isinstance(source, datetime.time) and isinstance(copy, int):
        return ((source.hour * 60 + source.minute) * 60 + source.second) * 10**6 + source.microsecond == copy
    if isinstance(source, datetime.timedelta) and isinstance(copy, int):
        return source == datetime.timedelta(microseconds=copy)
    if isinstance(source, decimal.Decimal) and isinstance(copy, str):
        return source == decimal.Decimal(copy)
    if isinstance(copy, str) and source != copy and (is_document or isinstance(source, dict)):
        return json.dumps(source, separators=(",", ":"), default=str) == copy.replace(" ", "")
    return bool(source == copy)


def compare(rows: list[Row], location: str, is_document: bool) -> str | None:
    stored = StaticTable.from_metadata(location).scan().to_arrow().to_pylist()
    own = [{name: row[name] for name in row if name == "_id" or (name[0] != "_" and name != "key")} for row in stored]
    has_all = all(any(is_equal(row, copy, is_document) for copy in own) for row in rows)
    return None if has_all and len(own) == len(rows) else f"{rows} became {own}"


def load_infinity(connection: Any, name: str, rest: bytes) -> None:
    """Reads the infinite values of a type as the manual's days. `rest` follows the day in that type's text."""
    finite = connection.adapters.get_loader(connection.adapters.types[name].oid, psycopg.pq.Format.TEXT)
    days = {b"infinity": b"9999-12-30" + rest, b"-infinity": b"0001-01-02" + rest}

    def load(loader: Any, data: Any) -> Any:
        return finite(loader.oid, loader.connection).load(days.get(bytes(data), data))

    connection.adapters.register_loader(name, type("InfinityLoader", (psycopg.adapt.Loader,), {"load": load}))


def connect_postgresql(port: int) -> Any:
    connection = psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True)
    for name, rest in [("date", b""), ("timestamp", b" 00:00:00"), ("timestamptz", b" 00:00:00+00")]:
        load_infinity(connection, name, rest)
    for name in ["inet", "int4range"]:
        connection.adapters.register_loader(name, TextLoader)
    return connection


def connect(kind: str, port: int) -> Relational | Documents:
    if kind == "mongodb":
        return Documents(port)
    if kind == "mariadb":
        return Relational(pymysql.connect(host="127.0.0.1", port=port, user="root", database="test", autocommit=True))
    return Relational(connect_postgresql(port))


def main() -> None:
    database = connect(sys.argv[1], int(sys.argv[2]))
    for line in sys.stdin:
        command, *values = json.loads(line)
        difference = None
        if command == "run":
            database.run(values[0])
        else:
            difference = compare(database.rows(values[0]), values[1], isinstance(database, Documents))
        print(json.dumps(difference), flush=True)


if __name__ == "__main__":
    main()
