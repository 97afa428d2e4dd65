"""A real DDP training on two nodes is preempted for a run on one node, and ends as if it had not been."""

from pathlib import Path

import torch
import yaml
from cluster import Training, load_example, started
from test_evictions import weights

POOL = {"type": "amlcompute", "name": "two", "size": "Standard_F2s_v2", "max_instances": 2, "tidegate": {"preemption": "bands"}}
PLAN = {"saved": 20, "paused": 23, "in_save": False}
RANKS = range(2)


def test_preempted_training_gives_the_same_result_as_uninterrupted_training(tmp_path: Path) -> None:
    job = {**load_example("torchrun"), "compute": "two"}
    job["tidegate"] = {**job.get("tidegate", {}), "retries": 0}
    with started(tmp_path) as cluster:
        (tmp_path / "pool.yml").write_text(yaml.safe_dump(POOL))
        cluster.cli("pool", "apply", "pool.yml")
        training = Training(cluster, "preempted", job, len(RANKS), [PLAN])
        for rank in RANKS:
            training.read_report(1, "paused", rank)
        cluster.cli("submit", "--pool", "two", "--name", "urgent", "--priority", 90, "--wait", "--", "true")
        for rank in RANKS:
            # A start from step 0 would give the same weights.
            assert training.read_report(2, "resumed", rank) == PLAN["paused"], training.describe()
            first = cluster.request(f"runs/preempted?element={rank}")["attempts"][0]
            # A rank without a notice of its own would have failed, or been stopped for its gang.
            assert first["result"] == "stopped: a more entitled run needed its resources", training.describe()
        found = weights(training, "torchrun")

        undisturbed = Training(cluster, "undisturbed", job, len(RANKS), [])
        torch.testing.assert_close(found, weights(undisturbed, "torchrun"), rtol=0, atol=0)
        assert training.best() == undisturbed.best()
