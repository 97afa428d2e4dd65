"""Online and batch endpoints."""

from pathlib import Path

import pytest
import requests
from azure.ai.ml import Input, MLClient, Output
from azure.ai.ml.entities import (
    BatchEndpoint,
    CodeConfiguration,
    ManagedOnlineDeployment,
    ManagedOnlineEndpoint,
    Model,
    ModelBatchDeployment,
    ModelBatchDeploymentSettings,
)
from azure.core.exceptions import HttpResponseError
from conftest import ENVIRONMENT, cli, connect, write

SCRIPT = """import os
def init():
    global factor
    factor = int(open(os.environ["AZUREML_MODEL_DIR"] + "/trained/factor").read())
    print("loaded", flush=True)
def run(data):
    return [factor * int(open(file).read()) for file in data] if isinstance(data, list) else factor * int(data)
"""


def parts(factor: str) -> dict[str, object]:
    write("trained/factor", factor)
    write("src/score.py", SCRIPT)
    return {"model": Model(path="trained"), "code_configuration": CodeConfiguration("src", "score.py"), "environment": ENVIRONMENT}


def test_online_endpoint_lifecycle(ml: MLClient) -> None:
    endpoint = ml.begin_create_or_update(ManagedOnlineEndpoint(name="times")).result()
    where = {"endpoint_name": "times", "instance_type": "Standard_DS3_v2", "instance_count": 1}
    assert (
        ml.begin_create_or_update(ManagedOnlineDeployment(name="blue", **where, **parts("3"))).result().provisioning_state
        == "Succeeded"
    )
    with pytest.raises(HttpResponseError, match="ResourceNotReady"):
        ml.begin_create_or_update(ManagedOnlineDeployment(name="green", **where, **parts("three"))).result()
    assert "ValueError" in ml.online_deployments.get_logs("green", "times", 50)
    ml.online_deployments.begin_delete("green", "times").result()
    endpoint.traffic = {"blue": 100}
    ml.begin_create_or_update(endpoint).result()
    assert ml.online_endpoints.get("times").traffic == {"blue": 100}
    colleague = connect(token=cli("user", "create", "colleague", "--role", "contributor")["token"])
    for user in (ml, colleague):
        assert user.online_endpoints.invoke("times", request_file=write("request.json", "7")) == "21"

    def status(key: str, url: str = endpoint.scoring_uri) -> int:
        return requests.post(url, data="1", headers={"Authorization": f"Bearer {key}"}).status_code

    before = ml.online_endpoints.get_keys("times")
    ml.online_endpoints.begin_regenerate_keys("times").result()
    after = ml.online_endpoints.get_keys("times")
    assert (status(before.primary_key), status(after.primary_key), after.secondary_key) == (401, 200, before.secondary_key)
    other = ml.begin_create_or_update(ManagedOnlineEndpoint(name="other")).result()
    assert status(colleague.online_endpoints.get_keys("times").primary_key, other.scoring_uri) == 401
    ml.online_endpoints.begin_delete("times").result()
    assert [listed.name for listed in ml.online_endpoints.list()] == ["other"]


def test_batch_endpoint_lifecycle(ml: MLClient) -> None:
    ml.begin_create_or_update(BatchEndpoint(name="bulk")).result()
    settings = ModelBatchDeploymentSettings(mini_batch_size=1, instance_count=1, output_action="append_row")
    deployment = ModelBatchDeployment(name="first", endpoint_name="bulk", compute="cpu", settings=settings, **parts("2"))
    ml.batch_deployments.begin_create_or_update(deployment).result()
    write("rows/a", "4")
    write("rows/b", "5")
    job = ml.batch_endpoints.invoke(
        "bulk",
        input=Input(path="rows"),
        experiment_name="scores",
        outputs={"score": Output(type="uri_file", path="azureml://datastores/workspaceblobstore/paths/scored/all.csv")},
        params_override=[{"mini_batch_size": "2"}],
    )
    cli("run", "wait", job.name)
    assert [(listed.name, listed.status) for listed in ml.batch_endpoints.list_jobs("bulk")] == [(job.name, "Completed")]
    ml.jobs.download(job.name, output_name="score")
    assert "all.csv" in str(cli("data", "ls", "azureml://datastores/workspaceblobstore/paths/scored"))
    assert Path("named-outputs/score/all.csv").read_text().split() == ["8", "10"]
    ml.batch_endpoints.begin_delete("bulk").result()
    assert not list(ml.batch_endpoints.list())
