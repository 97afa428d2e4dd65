"""Data, models, environments and datastores; who may do what."""

import os
from pathlib import Path

import pytest
import requests
from azure.ai.ml import Input, MLClient, Output, command
from azure.ai.ml.entities import (
    AccountKeyConfiguration,
    AmlCompute,
    AzureBlobDatastore,
    BuildContext,
    Data,
    Environment,
    Model,
    Workspace,
)
from azure.core.exceptions import HttpResponseError, ResourceExistsError
from conftest import ENVIRONMENT, cli, connect, output, write

import tidegate


def contents(directory: str) -> dict[Path, bytes]:
    return {file.relative_to(directory): file.read_bytes() for file in Path(directory).rglob("*") if file.is_file()}


def test_data_asset_lifecycle(ml: MLClient) -> None:
    for text in "ab":
        write("rows/in/x", text)
        folder = ml.data.create_or_update(Data(name="rows", path="rows", tags={"old": "1"}))
    file = ml.data.create_or_update(Data(name="one", version="v1", type="uri_file", path=write("one.csv", "c")))
    assert [data.version for data in ml.data.list("rows")] == ["2", "1"]
    with pytest.raises(ResourceExistsError):
        ml.data.create_or_update(Data(name="rows", version="1", path="rows"))
    inputs = {"a": Input(path="azureml:rows:1"), "b": Input(path=folder.path + "in"), "c": Input(type="uri_file", path=file.path)}
    job = command(command="cat ${{inputs.a}}/in/x ${{inputs.b}}/x ${{inputs.c}}", inputs=inputs, environment=ENVIRONMENT)
    job = ml.jobs.create_or_update(job, compute="cpu")
    assert output(job.name).strip() == "abc"
    job.name = "again"
    assert output(ml.jobs.create_or_update(job).name).strip() == "abc"
    folder.tags = {"new": "2"}
    assert ml.data.create_or_update(folder).tags == {"new": "2"}
    ml.data.archive("rows", "2")
    assert ml.data.get("rows", label="latest").version == "1"
    ml.data.archive("one")
    assert [data.name for data in ml.data.list()] == ["rows"]


def test_a_registered_model_round_trips_unchanged(ml: MLClient) -> None:
    write("net/a b/ü%41+&<.txt", "odd")
    write("net/empty", "")
    # The client sends this in blocks, and fetches it in ranges.
    Path("net/weights").write_bytes(os.urandom(65 << 20))
    model = ml.models.create_or_update(Model(name="net", path="net", description="first"))
    model.stage = "Production"
    assert ml.models.create_or_update(model).description == "first"
    assert cli("model", "show", "net")["stage"] == "Production"
    ml.models.download("net", "1", "back")
    assert contents("net") == contents("back/net/net")
    ml.models.create_or_update(Model(name="net", path=write("m.pkl", "file")))
    ml.models.download("net", "2", "back")
    assert Path("back/net/m.pkl").read_text() == "file"


def test_environments_and_datastores(ml: MLClient) -> None:
    conda = write("conda.yml", "dependencies: [python=3.12]")
    ml.environments.create_or_update(Environment(name="train", image="python:3.12", conda_file=conda))
    write("context/Dockerfile", "FROM scratch")
    assert ml.environments.create_or_update(Environment(name="train", build=BuildContext(path="context"))).version == "2"
    built = ml.environments.get("train", "2")
    built.tags["seen"] = "yes"
    assert ml.environments.create_or_update(built).tags == {"seen": "yes"}
    built.name = "copy"
    assert ml.environments.create_or_update(built).build.path == built.build.path
    ml.environments.archive("train", "2")
    assert ml.environments.get("train", label="latest").conda_file == {"dependencies": ["python=3.12"]}

    ml.environments.archive("train", "1")
    assert ml.environments.get("train", label="latest").version == "2"

    key = AccountKeyConfiguration(account_key="c2VjcmV0")
    ml.create_or_update(AzureBlobDatastore(name="lake", account_name="a", container_name="c", endpoint="invalid", credentials=key))
    assert ml.datastores.get("lake").account_name == "a" and "c2VjcmV0" not in str(cli("datastore", "show", "lake"))
    with pytest.raises(HttpResponseError, match="no route returns the credentials"):
        ml.datastores.get("lake", include_secrets=True)
    ml.datastores.delete("lake")
    assert {store.name for store in ml.datastores.list()} == {ml.datastores.get_default().name, "workspaceartifactstore"}


def test_sdk_requests_use_the_roles_and_audit_log_of_the_cluster(ml: MLClient) -> None:
    ml.workspaces.begin_create(Workspace(name="lab")).result()
    assert "lab" in [workspace.name for workspace in ml.workspaces.list()]
    reader, writer = (
        cli("user", "create", f"a-{role}", "--role", role, "--workspace", "lab")["token"] for role in ("reader", "contributor")
    )
    connect("lab", writer).data.create_or_update(Data(name="theirs", type="uri_file", path=write("x", "x")))
    assert any("a-contributor" in str(entry) and "theirs" in str(entry) for entry in cli("audit", "--workspace", "lab")["items"])
    for refused in (
        lambda: connect("lab", reader).jobs.create_or_update(command(command="true", environment=ENVIRONMENT)),
        lambda: connect("lab", writer).compute.begin_create_or_update(AmlCompute(name="mine")),
        lambda: list(connect("default", writer).jobs.list()),
        lambda: connect("lab", reader).workspaces.begin_create(Workspace(name="mine")),
    ):
        with pytest.raises(HttpResponseError, match="AuthorizationFailed"):
            refused()

    with pytest.raises(HttpResponseError, match="UploadNeedsContributorRole"):
        connect("lab", reader).data.create_or_update(Data(name="mine", path="."))
    store = connect("lab", reader).datastores.get_default(include_secrets=True)
    url = f"https://{store.account_name.rstrip('#')}{store.container_name}"
    sas = store.credentials.sas_token
    assert "LocalUpload" in requests.get(f"{url}?{sas}").text
    assert requests.put(f"{url}/LocalUpload/y?{sas}", data="y").status_code == 403
    for other in (url, f"{url}?{sas[:-4]}", f"{url.replace('/lab/', '/default/')}?{sas}"):
        assert requests.get(other).status_code == 401
    with pytest.raises(tidegate.UsageError, match="not sent to"):
        tidegate.AzureCredential().get_token("https://storage.azure.com/.default")


def test_an_unsupported_operation_returns_an_error_that_names_it(ml: MLClient) -> None:
    with pytest.raises(HttpResponseError, match="NotSupported.*GET .*/connections"):
        list(ml.connections.list())


def test_uploads_and_downloads_of_another_datastore_go_through_the_server(ml: MLClient) -> None:
    Path("disk").mkdir()
    cli("datastore", "apply", write("disk.yml", f"{{name: disk, type: folder, path: {Path.cwd()}/disk}}"))
    job = command(
        # The output is larger than the first range that the client requests.
        command="cp ${{inputs.x}} ${{outputs.file}}; head -c 34000000 /dev/zero >${{outputs.folder}}/long",
        inputs={"x": Input(type="uri_file", path=write("x", "moved"), datastore="disk")},
        outputs={kind: Output(type=f"uri_{kind}", path=f"azureml://datastores/disk/paths/{kind}") for kind in ("file", "folder")},
        environment=ENVIRONMENT,
    )
    cli("run", "wait", name := ml.jobs.create_or_update(job, compute="cpu").name)
    ml.jobs.download(name, all=True)
    assert Path("named-outputs/file/file").read_text() == next(Path("disk").glob("LocalUpload/*/x")).read_text() == "moved"
    assert Path("named-outputs/folder/long").stat().st_size == 34000000
    ml.datastores.delete("disk")
