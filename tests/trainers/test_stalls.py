"""A real training that hangs is found and restarted, and programs that only look idle are left alone."""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cluster import TIMEOUT_SECONDS, Cluster, started

HANGING = Path(__file__).with_name("hanging.py")
TORCHRUN = "torchrun --nnodes $WORLD_SIZE --node_rank $NODE_RANK --master_addr $MASTER_ADDR --master_port $MASTER_PORT"
STALL_SECONDS = 8

PRELUDE = """
import os, time
def compute(seconds):
    end = time.time() + seconds
    while time.time() < end:
        sum(range(500_000))
        time.sleep(0.01)
def train():
    for step in range(25):
        print("step", step)
        time.sleep(0.2)
"""
#: Each script prints nothing for three times the stall threshold.
HEALTHY = {
    "evaluates": "for seconds in (6, 24, 24): train(); compute(seconds)",
    "silent": "print('fitting'); compute(24)",
    "downloads": "train()\nfile = open('shard', 'wb', 0)\nfor _ in range(120): file.write(bytes(8000)); time.sleep(0.2)",
}


def submit(cluster: Cluster, name: str, **job: Any) -> None:
    (cluster.home / "job.yml").write_text(json.dumps({"compute": "cheap", **job}))
    cluster.cli("submit", "job.yml", "--name", name)


def submit_script(cluster: Cluster, name: str, script: str) -> None:
    file = cluster.home / f"{name}.py"
    file.write_text(PRELUDE + script)
    submit(cluster, name, command=f"python {file}")


def wait(cluster: Cluster, name: str, condition: Callable[[Any], object]) -> Any:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition(run := cluster.request(f"runs/{name}")):
        assert "ended_at" not in run and time.monotonic() < deadline, cluster.cli("run", "show", name)
        time.sleep(0.5)
    return run


def final_goodput(cluster: Cluster, name: str) -> Any:
    wait(cluster, name, lambda run: run["state"] == "Completed")
    return cluster.request(f"runs/{name}/goodput")


@pytest.mark.parametrize(
    ("launcher", "odd", "others"),
    [("python", 1, "rank 0"), (f"{TORCHRUN} --nproc_per_node 2", 3, "ranks 0-2")],
    ids=["plain", "launched"],
)
def test_a_hanging_rank_is_reported_and_the_run_resumes(tmp_path: Path, launcher: str, odd: int, others: str) -> None:
    line = HANGING.read_text().split("# It hangs")[0].count("\n") + 1
    with started(tmp_path) as cluster:
        submit(
            cluster,
            "train",
            command=f"OMP_NUM_THREADS=1 {launcher} {HANGING}",
            distribution={"type": "pytorch"},
            resources={"instance_count": 2},
            tidegate={"on_stall": {"after": "20s"}},
        )
        assert wait(cluster, "train", lambda run: "stall" in run)["state"] == "Running"
        live = cluster.cli("run", "stacks", "train")
        goodput = final_goodput(cluster, "train")
        kept = cluster.cli("run", "stacks", "train")
        print(kept, cluster.cli("run", "show", "train"), sep="\n")
        for stacks in (live, kept):
            first, second, _helpers = stacks.split("\n\n")
            assert first.startswith(f"rank {odd} on") and f"wait_for_shard (hanging.py:{line})" in first, stacks
            assert second.startswith(f"{others} on") and "backward" in second, stacks
        assert "from step 60: y = 3.00 * x + 1.00" in cluster.cli("run", "logs", "train")
        assert goodput["time"]["stalled_seconds"] >= 20 and goodput["time"]["lost_seconds"] > 0


def test_healthy_work_without_output_is_not_reported_as_a_stall(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        cluster.cli("config", "set", "workers.stall_after", STALL_SECONDS)
        for name, script in {**HEALTHY, "spins": "train(); compute(24)"}.items():
            submit_script(cluster, name, script)
        assert [name for name in [*HEALTHY, "spins"] if final_goodput(cluster, name)["time"]["stalled_seconds"]] == ["spins"]


def test_a_controller_outage_is_not_reported_as_a_stall(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        cluster.cli("config", "set", "workers.stall_after", STALL_SECONDS * 2)
        outage = tmp_path / "outage"
        script = f"while not os.path.exists('{outage}'): train()\nwhile os.path.exists('{outage}'): time.sleep(0.2)\ntrain()"
        submit_script(cluster, "waits", script)
        wait(cluster, "waits", lambda _: "step 24" in cluster.cli("run", "logs", "waits", check=False))
        outage.touch()
        cluster.server.suspend()
        try:
            time.sleep(STALL_SECONDS * 5)
        finally:
            cluster.server.resume()
        # The run stays quiet until its agent has had time to report.
        time.sleep(STALL_SECONDS)
        outage.unlink()
        assert final_goodput(cluster, "waits")["time"]["stalled_seconds"] == 0
