"""A word count that uses each way to ship files. Its tasks wait for the test while they write."""

from __future__ import annotations

import os
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from operator import add
from pathlib import Path

from pyspark import SparkFiles
from pyspark.sql import SparkSession


def words(line: str) -> list[tuple[str, int]]:
    from zipped import split

    left_out = [Path(SparkFiles.get(name)).read_text().strip() for name in ("the.txt", "unpacked/of.txt")]
    return [(word, 1) for word in split(line) if word not in left_out]


def lines(counts: Iterable[tuple[str, int]]) -> Iterator[str]:
    yield from (f"{count} {word}" for word, count in counts)
    with Path(f"/shared/writing/{socket.gethostname()}-{os.environ['TIDEGATE_ATTEMPT']}").open("a") as marker_file:
        marker_file.write("x")
    while not Path("/shared/go").exists():
        time.sleep(0.2)


text, counts, table = sys.argv[1:]
spark = SparkSession.builder.getOrCreate()
assert spark.conf.get("spark.own.key") == "a: b\\ü"
spark.sparkContext.textFile(text, 4).flatMap(words).reduceByKey(add).mapPartitions(lines).saveAsTextFile(counts)
for rows in (10, 100):
    numbers = spark.range(rows).selectExpr("id", "concat('à +%', id % 2) as key")
    numbers.write.mode("overwrite").partitionBy("key").parquet(table)
assert dict(spark.read.parquet(table).groupBy("key").sum().collect()) == {"à +%0": 2450, "à +%1": 2500}
spark.sparkContext.setCheckpointDir("relative")
numbers.checkpoint().write.csv("outputs/numbers")
assert spark.read.csv("outputs/numbers").count() == spark.sparkContext.textFile("outputs/num*/part-*").count() == 100
print("the driver is done")
