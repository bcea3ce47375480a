"""Loads a topic with Spark, once for each line of input: load_spark.py json|avro BROKER JARS

It prints the pid of the JVM when the session is ready, and a line after each load.
"""

import sys
from pathlib import Path

from events import AVRO_SCHEMA, HOUR_MS, SQL_COLUMNS
from pyspark.sql import SparkSession
from pyspark.sql.avro.functions import from_avro
from pyspark.sql.functions import col, from_json

topic, broker, jars = sys.argv[1:]
settings = {
    "spark.driver.bindAddress": "127.0.0.1",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.memory": "2g",
    "spark.hadoop.parquet.compression.codec.zstd.level": "1",
    "spark.jars": ",".join(map(str, Path(jars).glob("*.jar"))),
    # With a writer for each hour, Spark need not sort the rows.
    "spark.sql.maxConcurrentOutputFileWriters": "32",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
}
spark = SparkSession.builder.master("local[*]").config(map=settings).getOrCreate()
print(spark.sparkContext._gateway.proc.pid, flush=True)

for _ in sys.stdin:
    if topic == "json":
        event = from_json(col("value").cast("string"), ", ".join(map(" ".join, SQL_COLUMNS.items())))
    else:
        event = from_avro(col("value"), AVRO_SCHEMA)
    source = {"subscribe": topic, "kafka.bootstrap.servers": broker, "kafka.max.poll.records": "10000"}
    rows = spark.read.load(format="kafka", **source).select(event.alias("row"))
    rows = rows.selectExpr("row.*", f"row.ts DIV {HOUR_MS} % 24 AS hour")
    # A thousand partitions would otherwise make a thousand tasks, each with its own files.
    rows.coalesce(6).write.parquet("output", partitionBy="hour", compression="zstd")
    print("loaded", flush=True)
spark.stop()
