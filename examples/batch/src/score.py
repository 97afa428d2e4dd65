"""Tells the kind of each flower in the files of a mini-batch."""

import csv
import json
import os
from pathlib import Path

model: dict = {}


def init() -> None:
    model.update(json.loads(Path(os.environ["AZUREML_MODEL_DIR"], "model.json").read_text()))


def run(mini_batch: list[str]) -> list[str]:
    rows = []
    for path in map(Path, mini_batch):
        for sizes in list(csv.reader(path.read_text().splitlines()))[1:]:
            score = model["bias"] + sum(weight * float(size) for weight, size in zip(model["weights"], sizes))
            rows.append(f"{path.stem},{','.join(sizes)},{int(score > 0)}")
    return rows
