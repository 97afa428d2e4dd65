"""Fills a history with 30,000 and then 300,000 runs, and prints the server's CPU seconds for each of `PAGES` at both sizes.

Each run is another job with three parameters and ten points of two metrics. It is canceled while queued, so it has no log.
Arguments: URL, token's file, the server's process ID, and a pool that starts no runs.
"""

import http.client
import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

SIZES = [30_000, 300_000]
BATCH = 1000
EXPERIMENTS = 10
PAGES = [
    "tracked-runs?limit=50",
    "tracked-runs?limit=50&experiment=e3&order_by=metrics.loss",
    "tracked-runs?limit=50&order_by=metrics.accuracy+DESC",
    "experiments",
    "tracked-runs:keys",
    "usage/storage",
]


class Server:
    def __init__(self, url: str, token: str, pid: int, pool: str) -> None:
        self.address = url.removeprefix("http://")
        self.headers = {"Authorization": f"Bearer {token.strip()}", "Content-Type": "application/json"}
        self.pid = pid
        self.pool = pool

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.address)

    def call(self, connection: http.client.HTTPConnection, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        connection.request("GET" if body is None else "POST", f"/api/{path}", data, self.headers)
        response = connection.getresponse()
        text = response.read()
        assert response.status < 300, text
        return json.loads(text)

    def add_batch(self, first: int) -> None:
        connection = self.connect()
        numbers = range(first, first + BATCH)
        runs = [
            {
                "name": f"run-{number}",
                "experiment": f"e{number % EXPERIMENTS}",
                "job": {"command": f"train {number}", "compute": self.pool},
            }
            for number in numbers
        ]
        self.call(connection, "v1/runs:batch", {"runs": runs})
        for number in numbers:
            params = [{"key": key, "value": str(number % 97)} for key in ("lr", "batch", "seed")]
            loss = number * 7919 % 100_003 / 100_003
            metrics = [
                {"key": key, "value": value, "timestamp": step + 1, "step": step}
                for step in range(5)
                for key, value in (("loss", loss + 4 - step), ("accuracy", round(1 - loss, 1)))
            ]
            self.call(connection, "2.0/mlflow/runs/log-batch", {"run_id": f"run-{number}", "params": params, "metrics": metrics})
        self.call(connection, "v1/runs:cancel", {"names": [run["name"] for run in runs]})

    def fill(self, first: int, count: int) -> None:
        # Concurrent requests share their syncs.
        with ThreadPoolExecutor(16) as threads:
            list(threads.map(self.add_batch, range(first, count, BATCH)))

    def read_cpu_seconds(self) -> float:
        # This is the ID that `clock_getcpuclockid` computes on Linux.
        return time.clock_gettime(~self.pid << 3 | 2)

    def measure(self, page: str, tries: int = 5) -> float:
        """Returns the median of some tries. Each follows a new metric point, as in a cluster that is in use."""
        connection = self.connect()
        seconds = []
        for _ in range(tries):
            point = {"run_id": "run-3", "key": "loss", "value": time.time() % 1, "timestamp": int(time.time() * 1000), "step": 9}
            self.call(connection, "2.0/mlflow/runs/log-metric", point)
            before = self.read_cpu_seconds()
            self.call(connection, f"v1/{page}")
            seconds.append(self.read_cpu_seconds() - before)
        return statistics.median(seconds)


def main() -> None:
    server = Server(sys.argv[1], Path(sys.argv[2]).read_text(), int(sys.argv[3]), sys.argv[4])
    figures = []
    for first, count in zip([0, *SIZES], SIZES):
        server.fill(first, count)
        assert server.call(server.connect(), "v1/tracked-runs:keys")["total"] == count
        figures += [server.measure(page) for page in PAGES]
    print(*figures)


if __name__ == "__main__":
    main()
