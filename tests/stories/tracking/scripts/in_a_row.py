"""Forks into the scripts of one command, one after another. They share one import of MLflow, which takes seconds."""

import os
import sys

import mlflow

for step, script in enumerate(["train", "evaluate", "train", "returns", "raises"]):
    if os.fork() == 0:
        break
    os.wait()
else:
    sys.exit(1)

sys.argv[0] = script
if step > 2:
    mlflow.start_run(run_name=script)
mlflow.log_metric("step", step, step=step)
if script == "raises":
    raise SystemExit(3)
