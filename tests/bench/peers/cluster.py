"""What the drivers of all schedulers share: processes, HTTP, and waiting."""

import http.client
import json
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from sandbox import BenchmarkError

T = TypeVar("T")

# The number of jobs that a node runs at once, as in `array_10000`.
SLOTS = 64
# The time limit of each step, in seconds.
TIMEOUT = 180


class RequestError(BenchmarkError):
    """A command or an HTTP request has failed, which is expected while a cluster starts or elects a leader."""


def wait_until(what: str, check: Callable[[], T | None], interval: float = 0.1) -> T:
    """Calls `check` until it returns a true value. A failed request counts as a false one."""
    deadline = time.monotonic() + TIMEOUT
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if result := check():
                return result
        except RequestError as error:
            last_error = f"; the last error was: {error}"
        time.sleep(interval)
    raise BenchmarkError(f"waited {TIMEOUT} s for {what}{last_error}")


class JsonApi:
    """Calls a server on loopback over one connection, which is opened again after a failure."""

    def __init__(self, port: int, headers: dict[str, str] | None = None) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        self.headers = {"Content-Type": "application/json", **(headers or {})}

    def call(self, path: str, body: object = None) -> Any:
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        try:
            self.connection.request(method, path, data, self.headers)
            response = self.connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise RequestError(f"{method} {path}: {error}") from error
        if response.status >= 300:
            raise RequestError(f"{method} {path}: {response.status} {text}")
        return json.loads(text)


class Cluster(ABC):
    """A scheduler with its nodes. It runs during a `with` block."""

    def __init__(self, work: Path) -> None:
        self.work = work
        # Clients start in an empty directory, because some of them upload it.
        self.cwd = work / "cwd"
        self.cwd.mkdir()
        self.env = {"HOME": str(work), "USER": "root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> None:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, *_: object) -> None:
        self.stop()

    @abstractmethod
    def start(self) -> None:
        """Starts the daemons, and waits until the nodes accept jobs."""

    @abstractmethod
    def submit(self, name: str, script: str, count: int) -> None:
        """Submits a job that runs a shell script `count` times, on one slot each."""

    @abstractmethod
    def submit_waiting(self, name: str) -> None:
        """Submits a job that stays in the queue."""

    @abstractmethod
    def count_unfinished(self) -> int:
        """Returns the number of jobs that are queued or running."""

    def stop(self) -> None:
        """Stops the daemons in reverse order, so that they remove what outlives the namespaces, such as cgroups."""
        for daemon in reversed(self.daemons.values()):
            daemon.terminate()
            try:
                daemon.wait(20)
            except subprocess.TimeoutExpired:
                daemon.kill()

    def spawn(self, name: str, *command: str | Path) -> None:
        with (self.work / f"{name}.log").open("a") as log:
            self.daemons[name] = subprocess.Popen(command, env=self.env, cwd=self.work, stdout=log, stderr=log)

    def run(self, *command: str | Path, stdin: str | None = None) -> str:
        # A time limit would make Python poll for the exit, which adds up to a millisecond to each submission.
        result = subprocess.run(command, input=stdin, env=self.env, cwd=self.cwd, capture_output=True, text=True, check=False)
        if result.returncode:
            raise RequestError(f"{Path(command[0]).name} {command[1]} exited with {result.returncode}: {result.stderr.strip()}")
        return result.stdout


class ReplicatedCluster(Cluster):
    """A cluster with three servers on Raft, and one node."""

    SERVERS = (1, 2, 3)

    def __init__(self, work: Path) -> None:
        super().__init__(work)
        # Requests go to the first of these, so that no client spends time on a server that is known to be dead.
        self.alive = list(self.SERVERS)

    @abstractmethod
    def start_server(self, number: int) -> None:
        """Starts the daemon `serverNUMBER`, with the data that it had before."""

    @abstractmethod
    def find_leader(self) -> int | None:
        """Returns the number of the leader if both followers are up to date, and sends later requests to it."""

    def prefer_server(self, number: int) -> None:
        self.alive.sort(key=lambda other: other != number)

    def kill_server(self, number: int) -> None:
        self.alive.remove(number)
        self.daemons[f"server{number}"].kill()

    def restart_server(self, number: int) -> None:
        self.daemons[f"server{number}"].wait()
        self.start_server(number)
        self.alive.append(number)
