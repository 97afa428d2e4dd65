"""The scoring script: answers a list of wines with their cultivars."""

import json
import os
from pathlib import Path

from softmax import Model

model: Model


def init() -> None:
    global model
    model = Model(**json.loads(Path(os.environ["AZUREML_MODEL_DIR"], "model.json").read_text()))


def run(text: str) -> list[int]:
    return [found.index(max(found)) for found in map(model.probabilities, json.loads(text))]
