"""What people do with MLflow in a notebook."""

import math
from pathlib import Path

import mlflow
from mlflow.entities import Metric
from mlflow.exceptions import MlflowException

client = mlflow.MlflowClient()


def refusal(call, *arguments):
    try:
        call(*arguments)
    except MlflowException as error:
        return error.error_code
    raise AssertionError(f"{call.__name__} was not refused")


assert [experiment.name for experiment in client.search_experiments()] == ["Default"]
mlflow.set_experiment("tuning")
assert refusal(client.create_experiment, "tuning") == "RESOURCE_ALREADY_EXISTS"
assert refusal(client.get_run, "missing") == "RESOURCE_DOES_NOT_EXIST"

runs = {}
for lr, losses in [("10", [3, math.inf]), ("9", [0.1, math.nan]), ("1e-3", [2, 0.9877892926438473])]:
    with mlflow.start_run(run_name=lr) as run:
        runs[lr] = run.info.run_id
        mlflow.log_param("lr", lr)
        for _ in range(2):
            client.log_batch(runs[lr], [Metric("loss", loss, 1, step) for step, loss in enumerate(losses)])
    history = [repr(point.value) for point in client.get_metric_history(runs[lr], "loss")]
    assert history == [repr(float(loss)) for loss in losses], history
assert refusal(client.log_param, runs["9"], "lr", "8") == "INVALID_PARAMETER_VALUE"


def found(condition, order):
    return [run.info.run_name for run in mlflow.search_runs(None, condition, order_by=[order], output_format="list")]


assert found("", "params.lr") == ["1e-3", "9", "10"]
assert found("", "metrics.loss DESC") == ["10", "1e-3", "9"]
assert found("params.lr < 0.1 OR min(metrics.loss) < 0.5", "min(metrics.loss)") == ["9", "1e-3"]


class Doubler(mlflow.pyfunc.PythonModel):
    def predict(self, context, model_input, params=None):
        return [2 * value for value in model_input]


with mlflow.start_run() as run:
    mlflow.log_params({f"p{number}": "x" * 6000 for number in range(2000)})
    mlflow.log_text("good", "notes/a b.txt")
    model = mlflow.pyfunc.log_model("model", python_model=Doubler(), pip_requirements=[])
run_id = run.info.run_id
assert len(client.get_run(run_id).data.params) == 2000
assert [(file.path, file.file_size) for file in client.list_artifacts(run_id, "notes")] == [("notes/a b.txt", 4)]
assert Path(client.download_artifacts(run_id, "notes/a b.txt", ".")).read_text() == "good"
assert mlflow.pyfunc.load_model(model.model_uri).predict([2]) == [4]

client.delete_run(run_id)
assert refusal(client.set_tag, run_id, "a", "b") == "INVALID_PARAMETER_VALUE"
assert len(found("", "start_time")) == 3
