"""A real training goes from four instances to two and back, and ends with the weights of one that kept its size."""

from pathlib import Path

import torch
from cluster import Cluster, Training, load_example, started
from test_evictions import weights

#: The first attempt loses its rank 0. The second goes on to another save, after which it waits until it is stopped to grow.
PLANS = [
    {"saved": 20, "paused": 23, "in_save": False},
    {"saved": 30, "paused": 33, "in_save": False, "awaits_stop": 43},
]


def limit_pool(cluster: Cluster, nodes: int) -> None:
    cluster.cli("pool", "apply", "--name", "cheap", "--set", f"max_instances={nodes}")


def wait_for_save(training: Training, attempt: int, size: int) -> list[str]:
    """Waits until the files of the attempt's planned save are stored, and returns the nodes by rank."""
    ranks = [training.read_report(attempt, "paused", rank) for rank in range(size)]
    assert all(rank["digests"] for rank in ranks)
    saved = {digest for rank in ranks for digest in rank["digests"]}
    training.wait(
        f"the checkpoint of attempt {attempt}",
        lambda: saved <= training.stored_digests(),
    )
    return [rank["node"] for rank in ranks]


def count_ready_nodes(cluster: Cluster) -> int:
    return sum(node["state"] in ("idle", "running") for node in cluster.request("nodes?pool=cheap")["items"])


def test_elastic_training_gives_the_same_result_as_fixed_size_training(tmp_path: Path) -> None:
    # The sizes add the gradients in different orders. In double precision, that is far below the effect of one wrong sample.
    job = {
        **load_example("elastic"),
        "environment_variables": {"DOUBLE_PRECISION": "1"},
    }
    with started(tmp_path) as cluster:
        elastic = Training(cluster, "elastic", job, 2, PLANS)
        nodes = wait_for_save(elastic, 1, 4)
        limit_pool(cluster, 3)
        cluster.evict(nodes[0], 0)
        # A start from step 0 would give the same weights.
        assert [elastic.read_report(2, "resumed", rank) for rank in range(2)] == [20] * 2, elastic.describe()

        wait_for_save(elastic, 2, 2)
        limit_pool(cluster, 4)
        elastic.wait("the new node", lambda: count_ready_nodes(cluster) == 4)
        elastic.go_on(2)
        # It saves at the notice. The run grows at the first pause if the node was ready soon enough after the checkpoint.
        assert [elastic.read_report(3, "resumed", rank) for rank in range(4)] in (
            [33] * 4,
            [43] * 4,
        ), elastic.describe()
        found = weights(elastic, "torchrun")
        assert [attempt["instances"] for attempt in cluster.request("runs/elastic")["attempts"]] == [4, 2, 4]
        cluster.cli("run", "download", "elastic", "--checkpoint", "--path", "last")
        shards = sorted(f"{path.parent.name}/{path.name}" for path in (tmp_path / "last").rglob("*.distcp"))
        assert shards == [f"step-{step:08}/__{rank}_0.distcp" for step in (110, 120) for rank in range(4)]

        steady = Training(cluster, "steady", {**job, "resources": {}, "tidegate": {}}, 2, [])
        torch.testing.assert_close(found, weights(steady, "torchrun"), rtol=0, atol=1e-7)
        assert elastic.best() == steady.best()
