"""Asks Tidegate and `mlflow server` on SQLite the same, over one connection each. Arguments: URL, token's file, folder."""

import http.client
import json
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

url, token, folder = sys.argv[1], Path(sys.argv[2]).read_text(), sys.argv[3]
RUNS, POINTS, CALLS = 30_000, 100_000, 2000


def point(step):
    return {"key": "loss", "value": step * 7919 % 10007 / 10007, "timestamp": step + 1, "step": step}


class Client:
    def __init__(self, address):
        self.address, self.connection = address, http.client.HTTPConnection(address)

    def call(self, path, body=None):
        """The seconds that a request takes, and its answer."""
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        data = body and json.dumps(body).encode()
        start_time = time.perf_counter()
        self.connection.request("POST" if body else "GET", f"/api/2.0/mlflow/{path}", data, headers)
        response = self.connection.getresponse()
        text = response.read()
        took = time.perf_counter() - start_time
        assert response.status == 200, text
        return took, text

    def new_run(self, number):
        run = json.loads(self.call("runs/create", {"experiment_id": "0", "start_time": 1})[1])["run"]["info"]["run_id"]
        params = [{"key": key, "value": str(number)} for key in ["lr", "depth", "seed"]]
        self.call("runs/log-batch", {"run_id": run, "metrics": [point(number)], "params": params})
        return run


def fill_by_requests(client):
    def fill(first):
        own = Client(client.address)
        return [own.new_run(number) for number in range(first, RUNS, 8)]

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(fill, range(8)))


def fill_by_copies(client):
    """Copies the rows of one run. By requests, MLflow needs a quarter of an hour."""
    original, copies = client.new_run(0), [(uuid.uuid4().hex, point(number)["value"]) for number in range(1, RUNS)]
    with sqlite3.connect(Path(folder, "mlflow.db")) as db:
        for table in ["runs", "tags", "params", "metrics", "latest_metrics"]:
            new = {"run_uuid": ":run", **({"value": ":loss"} if "metrics" in table else {})}
            columns = ", ".join(new.get(name, f'"{name}"') for _, name, *_ in db.execute(f"PRAGMA table_info({table})"))
            copy = f"INSERT INTO {table} SELECT {columns} FROM {table} WHERE run_uuid = :original"
            db.executemany(copy, ({"run": run, "loss": loss, "original": original} for run, loss in copies))
        # Without statistics SQLite chooses a plan with which MLflow's search takes minutes.
        db.execute("ANALYZE")


def figures(calls):
    times = sorted(took for took, _ in calls)
    return [len(times) / sum(times), 1000 * times[len(times) // 2], 1000 * times[len(times) * 99 // 100]]


def measure(address, fill):
    """For each kind of request: how many a second, and the median and 99th percentile in milliseconds."""
    client = Client(address)
    call, one, long = client.call, client.new_run(0), client.new_run(0)
    found = figures(call("runs/log-metric", {"run_id": one, **point(step + 1)}) for step in range(CALLS))
    batches = ([point(step + 1) for step in range(first, first + 1000)] for first in range(0, POINTS, 1000))
    found += figures(call("runs/log-batch", {"run_id": long, "metrics": batch}) for batch in batches)
    fill(client)
    # The server may have closed the idle connection meanwhile.
    client.connection.close()
    search = {"experiment_ids": ["0"], "filter": "metrics.loss < 0.9", "order_by": ["metrics.loss"], "max_results": 1000}
    assert len(json.loads(call("runs/search", search)[1])["runs"]) == 1000
    found += figures(call("runs/search", search) for _ in range(20))
    history = f"metrics/get-history?run_id={long}&metric_key=loss"
    assert len(json.loads(call(history)[1])["metrics"]) == POINTS + 1
    return found + figures(call(history) for _ in range(5))


with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
ours = measure(url.removeprefix("http://"), fill_by_requests)
command = [sys.executable, "-m", "mlflow", "server", "--port", str(port), "--backend-store-uri", "sqlite:///mlflow.db"]
# One connection needs one worker. Others, and those for background jobs, would take processor time from it.
command += ["--workers", "1"]
variables = {**os.environ, "MLFLOW_DISABLE_TELEMETRY": "true", "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}
server = subprocess.Popen(command, cwd=folder, env=variables, stdout=sys.stderr, start_new_session=True)
try:
    while True:
        assert server.poll() is None, "mlflow server has ended"
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                break
        time.sleep(0.2)
    print(*ours, *measure(f"127.0.0.1:{port}", fill_by_copies))
finally:
    os.killpg(server.pid, signal.SIGKILL)
