"""The helper processes of real libraries live while their program saves, and leave nothing behind."""

import re
import time
from pathlib import Path

import pytest
from cluster import Training, started
from test_libraries import build_job
from test_yields import list_steps


def test_trainer_with_wandb_saves_at_a_drain(tmp_path: Path) -> None:
    job = {**build_job("wandb"), "environment_variables": {"WANDB_MODE": "offline", "WANDB_ERROR_REPORTING": "false"}}
    with started(tmp_path) as cluster:
        training = Training(cluster, "drained", job, 1, [])
        training.wait("three steps", lambda: len(list_steps(training, 1)) >= 3)
        cluster.cli("node", "drain", cluster.request("runs/drained")["attempts"][0]["node"], "--deadline", "1s")
        training.wait("a step after the drain", lambda: bool(list_steps(training, 2)))
        # Trainer may save before it applies the gradients of its last step, which it then repeats.
        assert list_steps(training, 2)[0] >= list_steps(training, 1)[-1], training.describe()


@pytest.mark.parametrize("options", [[], ["--now"]])
def test_cancelled_data_loader_leaves_no_shared_memory(tmp_path: Path, options: list[str]) -> None:
    with started(tmp_path) as cluster:
        training = Training(cluster, "loading", build_job("shared_memory"), 1, [])
        training.wait("the first batch", lambda: "makers" in cluster.cli("run", "logs", "loading", check=False))
        makers = re.search(r"makers (.*)", cluster.cli("run", "logs", "loading"))[1].split()

        def list_segments() -> list[Path]:
            return [path for maker in makers for path in Path("/dev/shm").glob(f"*_{maker}_*")]

        assert list_segments()
        # The node looks for segments twice a second.
        time.sleep(2)
        cluster.cli("run", "cancel", "loading", *options)
        training.wait("the removal of the segments", lambda: not list_segments())
