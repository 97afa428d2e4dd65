"""Splits the table into rows for training, validation and test, and measures the scale of each feature."""

import csv
import json
import random
import statistics
import sys
from pathlib import Path

table, folder = map(Path, sys.argv[1:])
_, *lines = csv.reader(table.read_text().splitlines())
rows = [([float(cell) for cell in line[:-1]], int(line[-1])) for line in lines]
random.Random(1).shuffle(rows)
train = rows[60:]
validation = rows[30:60]
test = rows[:30]
scales = [(statistics.mean(column), statistics.stdev(column)) for column in zip(*(row for row, _ in train), strict=True)]
(folder / "data.json").write_text(json.dumps({"train": train, "validation": validation, "scales": scales}))
(folder / "request.json").write_text(json.dumps([row for row, _ in test]))
(folder / "truth.json").write_text(json.dumps([cultivar for _, cultivar in test]))
print(f"{len(train)} wines for training, {len(validation)} for validation, {len(test)} for the test")
