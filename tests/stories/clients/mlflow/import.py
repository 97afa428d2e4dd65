"""Fills a folder with MLflow's client, moves it, and imports it; then imports that copy by its URI."""

import asyncio
import math
import os
import shutil
import sys
from pathlib import Path

import mlflow
from mlflow.entities import Metric

import tidegate

os.environ["MLFLOW_ALLOW_FILE_STORE"] = "true"
mlflow.set_tracking_uri(Path("old").absolute().as_uri())
old = mlflow.MlflowClient()
mlflow.set_experiment("rates")
with mlflow.start_run(run_name="parent", tags={"data": "v2"}) as parent:
    mlflow.log_text("weights", "model/a é+.txt")
    for rate in (0.1, 1e-5):
        with mlflow.start_run(run_name=f"at {rate}", nested=True) as child:
            mlflow.log_params({"lr": rate, "kind": "sgd"})
            old.log_batch(child.info.run_id, [Metric("loss", rate + step, step, step) for step in range(1200)])
            mlflow.log_metric("odd", math.nan)
    source = mlflow.get_artifact_uri("model")
    if hasattr(mlflow, "initialize_logged_model"):
        logged = mlflow.initialize_logged_model(name="net", source_run_id=parent.info.run_id)
        old.log_model_artifacts(logged.model_id, source.removeprefix("file://"))
        source = logged.model_uri
old.set_terminated(child.info.run_id, "FAILED", 1_900_000_000_000)
Path("outside").mkdir()
Path("outside/w.txt").write_text("other")
old.create_registered_model("churn", {"team": "a"})
for place in (source, source, Path("outside").absolute().as_uri()):
    old.create_model_version("churn", place, parent.info.run_id)
old.delete_model_version("churn", "1")
old.set_registered_model_alias("churn", "champion", "2")
old.transition_model_version_stage("churn", "3", "Staging")
shutil.move("old", "mlruns")
del os.environ["MLFLOW_ALLOW_FILE_STORE"]


def check(client):
    runs = client.runs_frame(sort="params.lr")
    assert list(runs["name"]) == ["at 1e-05", "at 0.1", "parent"], runs
    last, _, first = (row for _, row in runs.iterrows())
    assert (last["params.lr"], last["params.kind"], last["min(metrics.loss)"], last["parent"]) == (1e-5, "sgd", 1e-5, first["id"])
    assert (last["status"], last["ended"].timestamp(), first["tags.data"]) == ("FAILED", 1.9e9, "v2")
    assert round(first["started"].timestamp() * 1000) == parent.info.start_time and math.isnan(last["metrics.odd"])
    points = client.metrics_frame(*runs.index, keys="loss")
    assert list(points["value"]) == [rate + step for rate in (1e-5, 0.1) for step in range(1200)]
    versions = [(model["version"], model.get("aliases"), model.get("stage")) for model in client.models()]
    assert sorted(versions) == [("2", ["champion"], None), ("3", None, "Staging")], versions
    assert (client.download_model("churn@champion") / "a é+.txt").read_text() == "weights"
    assert (client.download_model("churn:3") / "w.txt").read_text() == "other"


with tidegate.up() as client:
    assert client.runs_frame().empty and client.metrics_frame().empty
    report = client.import_mlflow("mlruns")
    assert (report["runs"], report["points"], report["model_versions"], report["problems"]) == (3, 2402, 2, []), report
    assert not any((again := client.import_mlflow("mlruns")).values()), again
    check(client)

    given = client.variables()
    os.environ["MLFLOW_TRACKING_TOKEN"] = given["TIDEGATE_TOKEN"]
    report = asyncio.run(tidegate.AsyncClient(workspace="second").import_mlflow(given["TIDEGATE_SERVER"], experiments="rates"))
    assert report["problems"] == [], report
    check(tidegate.Client(workspace="second"))

    assert client.register_model("churn", "outside", aliases="next", tags={"a": 1})["version"] == "4"
    assert sorted(client.set_model_alias("churn", "champion", 4)["aliases"]) == ["champion", "next"]
    next(Path("mlruns").glob(f"*/{child.info.run_id}/artifacts")).joinpath("late.txt").write_text("late")
    report = client.import_mlflow("mlruns")
    assert (report["runs"], report["files"], report["model_versions"]) == (1, 1, 0), report
    assert len(client.metrics_frame("at 1e-05")) == 1201 and client.download_model("churn@champion").name == "churn-4"

    other = tidegate.Client(workspace="third")
    other.register_model("churn", "outside")
    assert "rename one" in other.import_mlflow("mlruns")["problems"][0] and len(other.models()) == 1

    sys.modules["pandas"] = None
    for wrong, advice in [(client.runs_frame, "pip install pandas"), (lambda: client.import_mlflow("outside"), "not an MLflow")]:
        try:
            raise AssertionError(wrong())
        except tidegate.UsageError as error:
            assert advice in str(error), error
    assert len(client.tracked_runs(where="params.lr < 0.01")) == 1
