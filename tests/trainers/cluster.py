"""A real server, and runs of the programs in examples/trainers on it. `TIDEGATE_BIN` names the program."""

import hashlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import yaml

EXAMPLES = Path(__file__).parents[2] / "examples"
PROGRAM = os.environ["TIDEGATE_BIN"]
TIMEOUT_SECONDS = 400


@dataclass
class Cluster:
    home: Path
    url: str
    environment: dict[str, str]
    server: psutil.Process

    def cli(self, *arguments: object, check: bool = True) -> str:
        """What a command prints; without `check`, its errors too."""
        line = [PROGRAM, *map(str, arguments)]
        done = subprocess.run(
            line,
            env=self.environment,
            cwd=self.home,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0 or not check, done.stderr
        return done.stdout if check else done.stdout + done.stderr

    def request(self, path: str, body: object = None) -> Any:
        token = (self.home / "data/token").read_text().strip()
        headers = {
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/json",
        }
        request = urllib.request.Request(
            f"{self.url}/api/v1/{path}",
            json.dumps(body).encode() if body else None,
            headers,
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return json.load(response)

    def evict(self, node: str, notice_seconds: int) -> None:
        """Without a notice the node loses its power: no process of it gets a signal that it could handle, or stores anything."""
        lost = set() if notice_seconds else self.processes_of(node)
        try:
            send(lost, signal.SIGSTOP)
            self.request(f"nodes/n{node}/evict", {"notice_s": notice_seconds})
        finally:
            send(lost, signal.SIGKILL)

    def processes_of(self, node: str) -> set[psutil.Process]:
        """The agent of a node, and all its descendants."""
        (settings,) = self.home.glob(f"data/nodes/*/{node}/worker.toml")
        children = [child for child in self.server.children() if child.status() != psutil.STATUS_ZOMBIE]
        (agent,) = [child for child in children if str(settings) in child.cmdline()]
        below = agent.children(recursive=True)
        assert len(below) > 1, "the keeper and the training must be below the agent"
        return {agent, *below}


def send(processes: set[psutil.Process], number: signal.Signals) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)


@contextmanager
def started(home: Path) -> Iterator[Cluster]:
    """Starts a server whose runs use the Python environment of the tests."""
    environment = {
        "HOME": str(home),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    (home / "server.toml").write_text(f"[[datastores.allow]]\nfolders = ['{home}/shared']\n")
    up = [
        PROGRAM,
        "up",
        "-o",
        "json",
        "--http=127.0.0.1:0",
        "--on-sigterm=stop",
        f"--data={home}/data",
        f"--config={home}/server.toml",
    ]
    with subprocess.Popen(up, env=environment, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            cluster = Cluster(
                home,
                json.loads(server.stdout.readline())["server"],
                environment,
                psutil.Process(server.pid),
            )
            cluster.cli("pool", "apply", EXAMPLES / "pools/low-priority.yml")
            yield cluster
        finally:
            server.terminate()


def load_example(example: str) -> dict[str, Any]:
    """The job of an example, with its program below `disturbed.py`."""
    job = yaml.safe_load((EXAMPLES / f"trainers/{example}.yml").read_text())
    job["code"] = str(EXAMPLES / "trainers" / job["code"])
    job["command"] = job["command"].replace(" with_", f" {Path(__file__).with_name('disturbed.py')} with_")
    return job


class Training:
    """A run of a job, with one plan for each attempt but the last."""

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        job: dict[str, Any],
        nodes: int,
        plans: list[dict[str, int]],
    ) -> None:
        self.cluster = cluster
        self.name = name
        self.nodes = nodes
        self.control = cluster.home / f"{name}-control"
        for attempt, plan in enumerate([*plans, {}], 1):
            (self.control / str(attempt)).mkdir(parents=True)
            (self.control / str(attempt) / "plan").write_text(json.dumps(plan))
        job = {
            **job,
            "resources": {**job.get("resources", {}), "instance_count": nodes},
        }
        job["environment_variables"] = {
            **job.get("environment_variables", {}),
            "CONTROL": str(self.control),
            "OMP_NUM_THREADS": "1",
            "MKL_NUM_THREADS": "1",
            "HF_HUB_OFFLINE": "1",
            "MLFLOW_DISABLE_TELEMETRY": "true",
        }
        (self.control / "job.yml").write_text(yaml.safe_dump(job))
        cluster.cli("submit", self.control / "job.yml", "--name", name)

    def state(self) -> str:
        return self.cluster.request(f"runs/{self.name}")["state"]

    def describe(self) -> str:
        logs = [self.cluster.cli("run", "logs", self.name, "--instance", node, check=False) for node in range(self.nodes)]
        return "\n".join([self.cluster.cli("run", "show", self.name), *(log[-2000:] for log in logs)])

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            has_ended = self.state() in ("Completed", "Failed")
            if condition():
                return
            assert not has_ended and time.monotonic() < deadline, f"waited in vain for {what}\n{self.describe()}"
            time.sleep(1)

    def read_report(self, attempt: int, event: str, rank: int) -> Any:
        file = self.control / str(attempt) / f"{event}.{rank}"
        self.wait(f"`{event}` of rank {rank} in attempt {attempt}", file.exists)
        return json.loads(file.read_text())

    def go_on(self, attempt: int) -> None:
        (self.control / str(attempt) / "go").touch()

    def stored_digests(self) -> set[str]:
        with tempfile.TemporaryDirectory() as directory:
            # It fails while nothing is stored.
            self.cluster.cli(
                "run",
                "download",
                self.name,
                "--checkpoint",
                "--path",
                directory,
                check=False,
            )
            return {hashlib.sha256(path.read_bytes()).hexdigest() for path in Path(directory).rglob("*") if path.is_file()}

    def outputs(self) -> Path:
        self.wait("its completion", lambda: self.state() == "Completed")
        self.cluster.cli("run", "download", self.name)
        return min((self.cluster.home / self.name).rglob("outputs"))

    def best(self) -> str:
        return self.cluster.cli("run", "logs", self.name).split("best: ")[1].split()[0]
