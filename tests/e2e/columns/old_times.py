"""Prints the columns `at` and `day` of each dataset as Spark reads them: old_times.py JARS FORMAT=DATASET..."""

import json
import sys

from pyspark.sql import SparkSession

if __name__ == "__main__":
    settings = {
        "spark.ui.enabled": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.bindAddress": "127.0.0.1",
        "spark.driver.extraClassPath": f"{sys.argv[1]}/*",
        "spark.sql.session.timeZone": "UTC",
    }
    spark = SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
    for argument in sys.argv[2:]:
        file_format, dataset = argument.split("=", 1)
        rows = spark.read.format(file_format).load(dataset).orderBy("_offset")
        print(json.dumps(rows.selectExpr("string(at)", "string(day)").collect()))
