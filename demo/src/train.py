"""Trains with one learning rate. Each epoch logs its loss and saves a checkpoint, from which another node can go on."""

import json
import math
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from softmax import Model

data = json.loads(Path(sys.argv[1], "data.json").read_text())
rate = float(sys.argv[2])
checkpoint = Path(os.environ["TIDEGATE_CHECKPOINT_DIR"], "model.json")
model = Model(data["scales"], [[0.0] * (len(data["scales"]) + 1) for _ in range(3)])
if checkpoint.exists():
    model = Model(**json.loads(checkpoint.read_text()))
    print(f"resuming after epoch {model.epochs}")
while model.epochs < 20:
    for row, label in data["train"]:
        model.learn(row, label, rate)
    model.epochs += 1
    loss = statistics.mean(-math.log(model.probabilities(row)[label]) for row, label in data["validation"])
    subprocess.run(["tidegate", "metric", f"loss={loss}", f"--step={model.epochs}"], check=True)
    draft = checkpoint.with_name(".model.json")
    draft.write_text(json.dumps(vars(model)))
    draft.rename(checkpoint)
    # An epoch takes milliseconds, and the demo's faults need a training that still runs.
    time.sleep(0.8)
Path(sys.argv[3], "model.json").write_text(json.dumps(vars(model)))
print(f"trained for {model.epochs} epochs at rate {rate}")
