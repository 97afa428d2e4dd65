"""Trainings with the real libraries lose their nodes in four ways, and end as if they had not.

One run takes all four in turn. That saves starts of PyTorch, and tests checkpoints that were themselves restored.
"""

import time
from dataclasses import dataclass
from pathlib import Path

import pytest
import torch
from cluster import Training, load_example, started
from safetensors.torch import load_file

#: A half-written checkpoint stays unchanged for this long, so that a node could mistake it for a complete one.
HALF_SAVED_SECONDS = 6
#: The last and the best weights among the outputs of each example.
WEIGHTS = {
    "trainer": ["last/model.safetensors", "best/model.safetensors"],
    "lightning": ["last.ckpt", "best.ckpt"],
    "torchrun": ["last.pt", "best.pt"],
}


@dataclass(frozen=True)
class Eviction:
    #: The step of the last regular save before the eviction.
    saved: int
    notice_seconds: int
    #: Whether the eviction comes in the middle of the next save, and not between two steps.
    in_save: bool
    #: The rank whose node is evicted; -1 is the last rank.
    rank: int

    @property
    def paused(self) -> int:
        return self.saved + 3

    def plan(self) -> dict[str, int]:
        return {"saved": self.saved, "paused": self.paused, "in_save": self.in_save}

    def resumed(self, example: str) -> int:
        saves_at_notice = self.notice_seconds and not self.in_save and example != "lightning"
        return self.paused if saves_at_notice else self.saved


EVICTIONS = [
    Eviction(saved=20, notice_seconds=40, in_save=False, rank=-1),
    Eviction(saved=40, notice_seconds=0, in_save=False, rank=0),
    Eviction(saved=70, notice_seconds=0, in_save=True, rank=-1),
    Eviction(saved=110, notice_seconds=8, in_save=True, rank=0),
]


def evict(training: Training, attempt: int, eviction: Eviction) -> None:
    ranks = [training.read_report(attempt, "paused", rank) for rank in range(training.nodes)]
    saved = {digest for rank in ranks for digest in rank["digests"]}
    assert saved
    training.wait(f"the checkpoint of step {eviction.saved}", lambda: saved <= training.stored_digests())
    if eviction.in_save:
        training.go_on(attempt)
        training.read_report(attempt, "half-saved", 0)
        time.sleep(HALF_SAVED_SECONDS)
    training.cluster.evict(ranks[eviction.rank]["node"], eviction.notice_seconds)


def weights(training: Training, example: str) -> list[dict[str, torch.Tensor]]:
    outputs = training.outputs()
    files = [(load_file if example == "trainer" else torch.load)(outputs / name) for name in WEIGHTS[example]]
    return [file.get("state_dict", file) for file in files]


@pytest.mark.parametrize(
    ("example", "nodes"), [("trainer", 1), ("trainer", 2), ("lightning", 1), ("lightning", 2), ("torchrun", 2)]
)
def test_evicted_training_gives_the_same_result_as_uninterrupted_training(tmp_path: Path, example: str, nodes: int) -> None:
    with started(tmp_path) as cluster:
        evicted = Training(cluster, "evicted", load_example(example), nodes, [eviction.plan() for eviction in EVICTIONS])
        for attempt, eviction in enumerate(EVICTIONS, 1):
            evict(evicted, attempt, eviction)
            # A start from step 0 would give the same weights.
            resumed = [evicted.read_report(attempt + 1, "resumed", rank) for rank in range(nodes)]
            assert resumed == [eviction.resumed(example)] * nodes, f"{eviction}\n{evicted.describe()}"
        found = weights(evicted, example)

        undisturbed = Training(cluster, "undisturbed", load_example(example), nodes, [])
        last, best = weights(undisturbed, example)
        assert any(not last[name].equal(best[name]) for name in last), "the best checkpoint must be from before an eviction"
        assert evicted.best() == undisturbed.best()
        torch.testing.assert_close(found, [last, best], rtol=0, atol=0)
