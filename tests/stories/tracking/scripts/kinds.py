"""Logs as scripts of several kinds do. They share one import of MLflow, which takes seconds."""

import atexit
import contextlib
import multiprocessing
import os
import sys

import gate
import mlflow


def own_store():
    mlflow.set_tracking_uri("file:outputs/mlruns")
    with mlflow.start_run() as run:
        mlflow.log_metric("a", 8)
    assert os.path.exists(f"outputs/mlruns/0/{run.info.run_id}/metrics/a")


def faster_rank():
    os.environ["RANK"] = "1"
    mlflow.set_experiment("mine")
    with mlflow.start_run(run_name="rank"):
        mlflow.log_metric("a", 9)


def ends_with_open_runs(name, nested, leave):
    os.environ["RANK"] = "1"
    mlflow.set_experiment("mine")
    if nested:
        mlflow.start_run(run_name="outer")
    mlflow.start_run(run_name=name, nested=nested)
    with contextlib.suppress(SystemExit):
        leave()
    # A process of `multiprocessing` does not run exit handlers by itself.
    atexit._run_exitfuncs()


endings = [("exit", False, lambda: sys.exit(3)), ("done", False, lambda: sys.exit(0)), ("left", True, lambda: None)]
for script, *args in [(own_store,), (faster_rank,)] + [(ends_with_open_runs, *ending) for ending in endings]:
    process = multiprocessing.get_context("fork").Process(target=script, args=args)
    process.start()
    process.join()
    assert process.exitcode == 0

given = os.environ["MLFLOW_RUN_ID"]
mlflow.MlflowClient().log_metric(given, "a", 1)
# Creating an existing experiment succeeds in a job, because two jobs may race to create it.
assert mlflow.set_experiment("mine").experiment_id == mlflow.create_experiment("mine")

gate.begin()
with mlflow.start_run(run_name="own") as run:
    assert run.info.run_id == given
    mlflow.log_param("rate", 0.1)
    mlflow.log_metric("a", 2, step=1)
    with mlflow.start_run(run_name="nested", nested=True):
        mlflow.log_metric("a", 3)
mlflow.start_run(run_name="next")
mlflow.log_metric("a", 4)
mlflow.start_run(run_name="open", nested=True)
mlflow.log_metric("a", 5)
gate.notify("logged")
raise RuntimeError("a crash with two open runs")
