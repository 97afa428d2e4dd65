"""Counts the words of a text, and writes the counts as CSV."""

import sys

from pyspark.sql import SparkSession
from pyspark.sql.functions import desc, explode, lower, split

text, output = sys.argv[1:]
spark = SparkSession.builder.getOrCreate()
words = spark.read.text(text).select(explode(split(lower("value"), "[^a-z]+")).alias("word")).where("word != ''")
words.groupBy("word").count().write.csv(output, header=True)
spark.read.csv(output, header=True, inferSchema=True).orderBy(desc("count")).show(3)
