"""Asks Tidegate and `mlflow server` on SQLite the same, over one connection each. Arguments: URL, token's file, folder."""

import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

url, token, folder = sys.argv[1], Path(sys.argv[2]).read_text(), sys.argv[3]


def measure(address):
    """For each kind of request: how many a second, and the median and 99th percentile in milliseconds."""
    connection = http.client.HTTPConnection(address)
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def call(path, body=None):
        data = body and json.dumps(body).encode()
        began = time.perf_counter()
        connection.request("POST" if body else "GET", f"/api/2.0/mlflow/{path}", data, headers)
        response = connection.getresponse()
        text = response.read()
        took = time.perf_counter() - began
        assert response.status == 200, text
        return took, text

    def new_run():
        return json.loads(call("runs/create", {"experiment_id": "0", "start_time": 1})[1])["run"]["info"]["run_id"]

    def point(step):
        return {"key": "loss", "value": step * 7919 % 10007 / 10007, "timestamp": step + 1, "step": step}

    def figures(calls):
        times = sorted(took for took, _ in calls)
        return [len(times) / sum(times), 1000 * times[len(times) // 2], 1000 * times[len(times) * 99 // 100]]

    one, long = new_run(), new_run()
    found = figures(call("runs/log-metric", {"run_id": one, **point(step)}) for step in range(2000))
    batches = ([point(step) for step in range(first, first + 1000)] for first in range(0, 100_000, 1000))
    found += figures(call("runs/log-batch", {"run_id": long, "metrics": batch}) for batch in batches)
    for number in range(30_000):
        call("runs/log-metric", {"run_id": new_run(), **point(number)})
    search = {"experiment_ids": ["0"], "filter": "metrics.loss < 0.9", "order_by": ["metrics.loss"], "max_results": 1000}
    found += figures(call("runs/search", search) for _ in range(10))
    return found + figures(call(f"metrics/get-history?run_id={long}&metric_key=loss") for _ in range(5))


with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
ours = measure(url.removeprefix("http://"))
command = [sys.executable, "-m", "mlflow", "server", "--port", str(port), "--backend-store-uri", "sqlite:///mlflow.db"]
variables = {**os.environ, "MLFLOW_DISABLE_TELEMETRY": "true"}
server = subprocess.Popen(command, cwd=folder, env=variables, stdout=sys.stderr, start_new_session=True)
try:
    while True:
        assert server.poll() is None, "mlflow server has ended"
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                break
        time.sleep(0.2)
    print(*ours, *measure(f"127.0.0.1:{port}"))
finally:
    os.killpg(server.pid, signal.SIGKILL)
