"""HyperQueue's `hq`, with its journal on and without files for the output of tasks."""

import json
import time
from pathlib import Path
from typing import Any

from cluster import SLOTS, Cluster, wait_until
from sandbox import BenchmarkError


class HyperQueue(Cluster):
    """A server, and workers that share the slots. A worker starts its tasks from one thread, so two are faster than one."""

    def __init__(self, work: Path, program: Path, workers: int) -> None:
        super().__init__(work)
        self.program = program
        self.workers = workers

    def start(self) -> None:
        self.spawn("server", self.program, "server", "start", "--host", "127.0.0.1", "--journal", "journal")
        wait_until("HyperQueue's server", lambda: self.run(self.program, "server", "info"))
        options = [f"--cpus={SLOTS // self.workers}", "--detect-resources=none", "--manager=none", "--overview-interval=0s"]
        for number in range(self.workers):
            self.spawn(f"worker{number}", self.program, "worker", "start", *options)
        wait_until("HyperQueue's workers", lambda: len(self.list_all("worker")) == self.workers)

    def submit(self, name: str, script: str, count: int) -> None:
        self.run_submit(f"--name={name}", f"--array=1-{count}", "--", "/bin/sh", "-c", script)

    def submit_waiting(self, name: str) -> None:
        self.run_submit(f"--name={name}", "--resource=missing=1", "--", "/bin/true")

    def count_unfinished(self) -> int:
        return len(self.list_all("job", "--filter=waiting,running"))

    def measure_true_array(self, count: int) -> float:
        """Returns the tasks per second of the load of `array_10000`, which also warms up with 200 tasks."""
        self.run_submit("--name=first", "--array=1-200", "--wait", "--", "/bin/true")
        start = time.monotonic()
        self.run_submit("--name=array", f"--array=1-{count}", "--wait", "--", "/bin/true")
        rate = count / (time.monotonic() - start)
        tasks = next(job["task_stats"] for job in self.list_all("job", "--all") if job["name"] == "array")
        if tasks["finished"] != count:
            raise BenchmarkError(f"not all of HyperQueue's {count} tasks have finished: {tasks}")
        return rate

    def run_submit(self, *arguments: str) -> None:
        self.run(self.program, "submit", "--stdout=none", "--stderr=none", *arguments)

    def list_all(self, kind: str, *options: str) -> list[dict[str, Any]]:
        items: list[dict[str, Any]] = json.loads(self.run(self.program, kind, "list", "--output-mode=json", *options))
        return items
