"""Fits a line by gradient descent. It reports its loss after each epoch, and goes on from its checkpoint on another node."""

import argparse
import json
import os
import subprocess
import time
from pathlib import Path

parser = argparse.ArgumentParser()
parser.add_argument("--rate", type=float, required=True)
parser.add_argument("--momentum", type=float, default=0.0)
parser.add_argument("--pause", type=float, default=0.0)
parser.add_argument("--epochs", type=int, default=12)
options = parser.parse_args()

points = [(x / 10, 0.3 * x) for x in range(-20, 21)]
checkpoint = Path(os.environ["TIDEGATE_CHECKPOINT_DIR"], "state.json")
done, slope, speed = json.loads(checkpoint.read_text()) if checkpoint.exists() else (0, 0.0, 0.0)
for epoch in range(done, options.epochs):
    gradient = sum(2 * (slope * x - y) * x for x, y in points) / len(points)
    speed = options.momentum * speed - options.rate * gradient
    slope += speed
    loss = sum((slope * x - y) ** 2 for x, y in points) / len(points)
    # With MLflow: mlflow.log_metric("loss", loss, step=epoch)
    subprocess.run(["tidegate", "metric", f"loss={loss}", "--step", str(epoch)], check=True)
    draft = checkpoint.with_name(".state.json")
    draft.write_text(json.dumps([epoch + 1, slope, speed]))
    draft.rename(checkpoint)
    time.sleep(options.pause)
Path("outputs/model.json").write_text(json.dumps({"slope": slope}))
