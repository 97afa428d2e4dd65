"""A real training yields to two short runs, and ends as if it had not."""

import re
from pathlib import Path

import pytest
import torch
import yaml
from cluster import Training, load_example, started
from test_evictions import weights

POOL = {"type": "amlcompute", "name": "turns", "size": "Standard_F2s_v2", "max_instances": 1, "tidegate": {"yield_after": "1s"}}
#: Each of the first two attempts saves once, and then pauses three steps later until it is asked to stop.
PLANS = [{"saved": saved, "paused": saved + 3, "in_save": False} for saved in (10, 20)]


def test_training_that_yields_twice_gives_the_same_result_as_uninterrupted_training(tmp_path: Path) -> None:
    job = {**load_example("torchrun"), "compute": "turns"}
    with started(tmp_path) as cluster:
        (tmp_path / "pool.yml").write_text(yaml.safe_dump(POOL))
        cluster.cli("pool", "apply", "pool.yml")
        training = Training(cluster, "yielding", job, 1, PLANS)
        # The training keeps its place in the queue, so it runs again between the two.
        for short in ("first", "second"):
            cluster.cli("submit", "--pool", "turns", "--name", short, "--", "true")
        for attempt, plan in enumerate(PLANS, 2):
            # A start from step 0 would give the same weights.
            assert plan["saved"] <= training.read_report(attempt, "resumed", 0) <= plan["paused"], training.describe()
        found = weights(training, "torchrun")
        notes = cluster.request("runs/yielding")["notes"]
        assert [note.split(",")[0] for note in notes if "yielded" in note] == [
            f"the run yielded at a checkpoint to run {short}" for short in ("first", "second")
        ]

        undisturbed = Training(cluster, "undisturbed", job, 1, [])
        torch.testing.assert_close(found, weights(undisturbed, "torchrun"), rtol=0, atol=0)
        assert training.best() == undisturbed.best()


def list_steps(training: Training, attempt: int) -> list[int]:
    log = training.cluster.cli("run", "logs", training.name, "--attempt", attempt, check=False)
    return [int(step) for step in re.findall(r"^step (\d+)$", log, re.MULTILINE)]


#: Each program saves every 20 steps. Beside that, Trainer logs, and the others write a best model.
@pytest.mark.parametrize(("library", "first_step"), [("tensorboard", 0), ("best_model", 21), ("sb3", 21)])
def test_training_yields_only_at_its_saves(tmp_path: Path, library: str, first_step: int) -> None:
    job = {"code": str(Path(__file__).with_name("libraries")), "command": f"python with_{library}.py", "compute": "turns"}
    with started(tmp_path) as cluster:
        (tmp_path / "pool.yml").write_text(yaml.safe_dump(POOL))
        cluster.cli("pool", "apply", "pool.yml")
        training = Training(cluster, "logging", job, 1, [])
        # Before the first real save, nothing shows that the best model is not the state.
        training.wait("the first save", lambda: len(list_steps(training, 1)) >= first_step)
        for short in ("first", "second"):
            cluster.cli("submit", "--pool", "turns", "--name", short, "--", "true")

        training.wait("a step after the first yield", lambda: bool(list_steps(training, 2)))
        training.wait("a step after the second yield", lambda: bool(list_steps(training, 3)))
        for attempt in (1, 2):
            reached, resumed = list_steps(training, attempt)[-1], list_steps(training, attempt + 1)[0] - 1
            print(f"attempt {attempt} reached step {reached}, and the next resumed from {resumed}")
            assert resumed >= 20 * attempt, training.describe()
            assert reached - resumed <= 2, training.describe()
        print(cluster.cli("run", "saves", "logging"), cluster.cli("run", "show", "logging"))
