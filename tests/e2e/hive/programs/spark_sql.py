"""Runs statements in Spark, and prints their rows with tabs between the values: spark_sql.py METASTORE STATEMENT..."""

import sys

from pyspark.sql import SparkSession

settings = {
    "spark.ui.enabled": "false",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.bindAddress": "127.0.0.1",
    "spark.sql.shuffle.partitions": "1",
    "spark.hadoop.hive.metastore.uris": sys.argv[1],
}
spark = SparkSession.builder.master("local[1]").config(map=settings).enableHiveSupport().getOrCreate()
for statement in sys.argv[2:]:
    for row in spark.sql(statement).collect():
        print(*row, sep="\t")
