"""Runs each line of input, a JSON array with one statement, in Spark: spark_client.py JARS [SETTING=VALUE]...

The settings are those of the catalog `c`. The answer is a line of JSON with the rows or the error.
"""

import json
import sys

from py4j.protocol import Py4JError
from pyspark.errors import PySparkException
from pyspark.sql import SparkSession


def start(jars: str, catalog: list[str]) -> SparkSession:
    settings = {
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.log.level": "OFF",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.bindAddress": "127.0.0.1",
        "spark.driver.extraClassPath": f"{jars}/*",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.sql.shuffle.partitions": "1",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        "spark.sql.catalog.c": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.c.cache-enabled": "false",
        "spark.sql.catalog.c.io-impl": "org.apache.iceberg.hadoop.HadoopFileIO",
    }
    for setting in catalog:
        key, value = setting.split("=", 1)
        settings[f"spark.sql.catalog.c.{key}"] = value
    return SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()


if __name__ == "__main__":
    spark = start(sys.argv[1], sys.argv[2:])
    for line in sys.stdin:
        try:
            print(json.dumps({"rows": spark.sql(json.loads(line)[0]).collect()}, default=str), flush=True)
        except (PySparkException, Py4JError) as error:
            print(json.dumps({"error": str(error)[:2000]}), flush=True)
