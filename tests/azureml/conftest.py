"""A real server with HTTPS, and Azure ML's client for it. `TIDEGATE_BIN` names the program."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from azure.ai.ml import MLClient
from azure.ai.ml.entities import AmlCompute

import tidegate

#: The server maps it, like the image `python`, to an empty directory, so runs have the machine's Python.
ENVIRONMENT = "AzureML-sklearn-1.5@latest"


def stay_on_loopback(event: str, arguments: tuple[Any, ...]) -> None:
    """A wrong answer of the server must not send the SDK to Azure."""
    if event == "socket.getaddrinfo" and arguments[0] != "127.0.0.1":
        pytest.fail(f"the SDK would ask {arguments[0]}")


sys.addaudithook(stay_on_loopback)


def cli(*arguments: str) -> Any:
    return json.loads(subprocess.check_output([tidegate.program(), "-o", "json", *arguments]) or "null")


def write(path: str, text: str) -> str:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    return path


@cache
def connect(workspace: str = "default", token: str | None = None) -> MLClient:
    return MLClient(tidegate.AzureCredential(token=token), "any", "any", workspace, enable_telemetry=False)


def output(name: str) -> str:
    """What a job has printed, once it has completed."""
    cli("run", "wait", name)
    return subprocess.check_output([tidegate.program(), "run", "logs", name], text=True)


@pytest.fixture(scope="session")
def ml(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MLClient]:
    home = tmp_path_factory.mktemp("home")
    for name in list(os.environ):
        if name.startswith(("TIDEGATE_", "XDG_")) and name != "TIDEGATE_BIN":
            del os.environ[name]
    os.environ.update(HOME=str(home), no_proxy="*")
    (home / "empty/bin").mkdir(parents=True)
    allowed = f'datastores.allow = [{{hosts = ["a.blob.invalid"], folders = ["{home.parent}"]}}]'
    mapped = "".join(
        f'environments."{name}".venv = "empty"\n' for name in ["AzureML-sklearn-1.5", "sklearn-1.5", "python", "automl"]
    )
    config = write(f"{home}/server.toml", f"http.tls = true\n{allowed}\n{mapped}")
    up = [tidegate.program(), "up", "-o", "json", "--http=127.0.0.1:0", "--on-sigterm=stop", "--config", config]
    with subprocess.Popen(up, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout and server.stdout.readline(), "the server has not started"
            client = connect()
            client.begin_create_or_update(AmlCompute(name="cpu", size="Standard_DS3_v2", max_instances=2)).result()
            yield client
        finally:
            server.terminate()


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
