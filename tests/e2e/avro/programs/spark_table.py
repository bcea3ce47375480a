"""Prints the rows of a dataset as Spark reads them: spark_table.py DATASET COLUMN..."""

import glob
import json
import sys

from pyspark.sql import SparkSession

spark = SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false")
spark = spark.config("spark.driver.host", "127.0.0.1").config("spark.driver.bindAddress", "127.0.0.1").getOrCreate()
newest = spark.read.parquet(max(glob.glob(sys.argv[1] + "/run=*")))
table = spark.read.schema(newest.schema).parquet(sys.argv[1])
print(json.dumps(table.orderBy("_offset").selectExpr(*sys.argv[2:]).collect(), default=str))
