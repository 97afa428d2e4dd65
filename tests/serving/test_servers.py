"""llama.cpp and FastAPI, deployed by the lines of the guide, answer real clients. `TIDEGATE_BIN` names the program."""

import json
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import openai
import pytest
import tiny_model
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

GUIDE = (Path(__file__).parents[2] / "docs/guides/language-models.md").read_text()
PROGRAM = Path(os.environ["TIDEGATE_BIN"])
POOL = "{name: spot, type: amlcompute, size: Standard_D4s_v3, tier: low_priority, max_instances: 2}"
QUESTION: Any = {"model": "chat", "messages": [{"role": "user", "content": "Hello"}], "temperature": 0}
APP = """
from fastapi import FastAPI, Request, WebSocket
from fastapi.middleware.gzip import GZipMiddleware

app = FastAPI()
app.add_middleware(GZipMiddleware)

@app.get("/predict/")
def predict():
    return list(range(50_000))

@app.post("/v1/audio/transcriptions")
async def transcribe(request: Request):
    return {"text": str((await request.body()).count(255))}

@app.websocket("/v1/realtime")
async def echo(socket: WebSocket):
    await socket.accept("realtime")
    await socket.send_json(socket.scope["subprotocols"])
    await socket.send_bytes(await socket.receive_bytes())
    await socket.close(4000)
"""

pytestmark = pytest.mark.timeout(400)


@dataclass
class Cluster:
    directory: Path
    environment: dict[str, str]
    api: httpx.Client

    def shell(self, line: str) -> str:
        return subprocess.check_output(["bash", "-c", line], env=self.environment, cwd=self.directory, text=True)

    def deploy_as_in_guide(self, keyword: str) -> Any:
        (line,) = re.findall(rf"^tidegate (deploy .*{keyword}.*)$", GUIDE, re.MULTILINE)
        return json.loads(self.shell(f"tidegate -o json {line}"))

    def status(self) -> Any:
        return self.api.get("endpoints/chat/status").raise_for_status().json()["deployments"][0]

    def open_requests(self) -> list[int]:
        return [instance["open_requests"] for instance in self.status()["instances"]]

    def busy_nodes(self) -> set[str]:
        nodes = self.api.get("nodes").raise_for_status().json()["items"]
        return {node["name"] for node in nodes if node["pool"] == "spot" and node["runs"]}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    environment = {"HOME": str(tmp_path), "PATH": f"{PROGRAM.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
    up = [str(PROGRAM), "up", "-o", "json", "--http=127.0.0.1:0", "--on-sigterm=stop", "--data", str(tmp_path / "data")]
    (tmp_path / "project").mkdir()
    with subprocess.Popen(up, env=environment, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            url = json.loads(server.stdout.readline())["server"]
            headers = {"Authorization": f"Bearer {(tmp_path / 'data/token').read_text().strip()}"}
            with httpx.Client(base_url=f"{url}/api/v1", headers=headers, timeout=60, trust_env=False) as api:
                yield Cluster(tmp_path / "project", environment, api)
        finally:
            server.terminate()


def client_of(made: Any) -> openai.OpenAI:
    """A client without retries, which would hide failures."""
    http = openai.DefaultHttpxClient(trust_env=False)
    return openai.OpenAI(base_url=made["openai_base_url"], api_key=made["key"], max_retries=0, http_client=http)


@pytest.fixture
def chat(cluster: Cluster) -> openai.OpenAI:
    tiny_model.write(cluster.directory / "chat.gguf")
    return client_of(cluster.deploy_as_in_guide("llama-server"))


def until(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.05)


def streamed(chat: openai.OpenAI, tokens: int) -> str:
    chunks = chat.chat.completions.create(**QUESTION, max_tokens=tokens, stream=True)
    return "".join(choice.delta.content or "" for chunk in chunks for choice in chunk.choices)


def whole(chat: openai.OpenAI, tokens: int) -> str:
    return chat.chat.completions.create(**QUESTION, max_tokens=tokens).choices[0].message.content or ""


def test_llama_responds_with_and_without_streaming_and_scales_from_zero(cluster: Cluster, chat: openai.OpenAI) -> None:
    assert [model.id for model in chat.models.list()] == ["chat"]
    reply = whole(chat, 20)
    assert len(reply) == 20
    assert streamed(chat, 20) == reply
    with pytest.raises(openai.NotFoundError, match="may call chat"):
        chat.chat.completions.create(**QUESTION | {"model": "other"})
    cluster.shell("tidegate deploy chat --idle-time 1s")
    until(lambda: not cluster.status()["instances"])
    assert streamed(chat, 20) == reply


def test_an_abandoned_request_frees_its_slot_in_tidegate_and_in_llama(cluster: Cluster, chat: openai.OpenAI) -> None:
    def assert_stopped_early() -> None:
        until(lambda: cluster.open_requests() == [0])
        url = cluster.api.base_url.join("/serve/default/chat/slots")
        # llama.cpp checks for a closed connection after a second without results, which frequent polling would prevent.
        while any(slot["is_processing"] for slot in cluster.api.get(url).json()):
            time.sleep(2)
        slots = cluster.api.get(url).json()
        assert 0 < max(token["n_decoded"] for slot in slots for token in slot.get("next_token", [])) < endless

    endless = tiny_model.CONTEXT // 2
    with pytest.raises(openai.APITimeoutError):
        whole(chat.with_options(timeout=2), endless)
    assert_stopped_early()
    with chat.chat.completions.create(**QUESTION, max_tokens=endless, stream=True) as chunks:
        next(chunks)
    assert_stopped_early()


def test_an_eviction_with_a_notice_fails_no_request(cluster: Cluster, chat: openai.OpenAI) -> None:
    def keep_requesting(call: Callable[[openai.OpenAI, int], str]) -> int:
        count = 0
        while not is_over.is_set():
            assert len(call(chat, 200)) == 200
            count += 1
        return count

    (cluster.directory / "pool.yml").write_text(POOL)
    cluster.shell("tidegate pool apply pool.yml")
    cluster.deploy_as_in_guide("--pool spot")
    until(lambda: len(cluster.open_requests()) == 2)
    evicted, _ = cluster.busy_nodes()
    is_over = threading.Event()
    with ThreadPoolExecutor(4) as threads:
        callers = [threads.submit(keep_requesting, call) for call in (whole, streamed) * 2]
        try:
            until(lambda: all(cluster.open_requests()))
            cluster.api.post(f"nodes/{evicted}/evict", json={"notice_s": 30}).raise_for_status()
            until(lambda: len(cluster.busy_nodes() - {evicted}) == 2 and cluster.status()["state"] == "Ready")
        finally:
            is_over.set()
        print("requests of each caller:", counts := [caller.result() for caller in callers])
    assert all(counts)
    assert cluster.status()["errors"] == 0


def test_fastapi_redirects_compresses_and_takes_forms_and_websockets(cluster: Cluster) -> None:
    (cluster.directory / "app.py").write_text(APP)
    made = cluster.deploy_as_in_guide("uvicorn")
    assert cluster.api.get(f"{made['base_url']}/predict", follow_redirects=True).json() == list(range(50_000))
    assert "/serve/default/api/openapi.json" in cluster.api.get(f"{made['base_url']}/docs").text
    transcribe = client_of(made).audio.transcriptions.create
    assert transcribe(model="api", file=b"\xff" * 1_000_000).text == "1000000"
    with pytest.raises(openai.NotFoundError):
        transcribe(model="other", file=b"\xff")

    url = made["openai_base_url"].replace("http", "ws", 1) + "/realtime?model=api"
    protocols: Any = ["realtime", f"openai-insecure-api-key.{made['key']}"]
    with connect(url, subprotocols=protocols, proxy=None, max_size=None) as socket:
        assert json.loads(socket.recv()) == ["realtime"]
        socket.send(message := os.urandom(5_000_000))
        assert socket.recv() == message
        with pytest.raises(ConnectionClosed, match="4000"):
            socket.recv()


def test_a_server_that_passes_its_probes_and_ignores_all_requests_is_replaced(cluster: Cluster) -> None:
    server = Path(__file__).parents[1] / "stories/endpoints/server.py"
    cluster.shell(f"tidegate deploy chat --concurrency 2 --timeout 1s --env MARKS=$PWD -- python3 {server}")
    for _ in range(2):
        assert cluster.api.get(cluster.api.base_url.join("/serve/default/chat/until-released")).status_code == 504
    until(lambda: "failure" in cluster.status())
    assert "stuck" in cluster.status()["failure"]["reason"]
