"""Keras, Optuna and Orbax lose a node without notice, and end as if they had not. Each keeps its state in another way."""

import json
import sqlite3
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from cluster import Cluster, Training, started

#: A half-written file stays open for this long, so that a node could mistake it for a complete one.
HALF_SAVED_SECONDS = 4


def build_job(library: str, **settings: object) -> dict[str, Any]:
    code = str(Path(__file__).with_name("libraries"))
    return {"code": code, "command": f"python with_{library}.py", "compute": "azureml:cheap", "tidegate": settings}


def wait_for_stored(training: Training, name: str, read: Callable[[Path], object], expected: object) -> None:
    def is_stored() -> bool:
        with tempfile.TemporaryDirectory() as directory:
            # It fails while nothing is stored.
            training.cluster.cli("run", "download", training.name, "--checkpoint", "--path", directory, check=False)
            return [read(path) for path in Path(directory).rglob(name)] == [expected]

    training.wait(f"{expected} in the stored {name}", is_stored)


def assert_undisturbed_result(cluster: Cluster, evicted: Training, job: dict[str, Any]) -> None:
    result = (evicted.outputs() / "result.json").read_text()
    undisturbed = Training(cluster, "undisturbed", job, evicted.nodes, [])
    assert result == (undisturbed.outputs() / "result.json").read_text()


def test_keras_resumes_after_an_eviction_while_overwriting_its_backup(tmp_path: Path) -> None:
    job = build_job("keras")
    with started(tmp_path) as cluster:
        evicted = Training(cluster, "evicted", job, 1, [{"paused": 3}])
        node = evicted.read_report(1, "paused", 0)
        wait_for_stored(evicted, "training_metadata.json", lambda path: json.loads(path.read_text())["epoch"], 3)
        evicted.go_on(1)
        evicted.read_report(1, "half-saved", 0)
        time.sleep(HALF_SAVED_SECONDS)
        cluster.evict(node, 0)
        assert evicted.read_report(2, "resumed", 0) == 3, evicted.describe()
        assert_undisturbed_result(cluster, evicted, job)


def count_completed_trials(database: Path) -> int:
    with closing(sqlite3.connect(database)) as connection:
        if not connection.execute("select 1 from sqlite_master where name = 'trials'").fetchall():
            return 0
        return connection.execute("select count(*) from trials where state = 'COMPLETE'").fetchone()[0]


def test_optuna_resumes_after_an_eviction_during_an_sqlite_commit(tmp_path: Path) -> None:
    job = build_job("optuna")
    with started(tmp_path) as cluster:
        evicted = Training(cluster, "evicted", job, 1, [{"paused": 5}])
        node = evicted.read_report(1, "paused", 0)
        wait_for_stored(evicted, "study.db", count_completed_trials, 5)
        cluster.evict(node, 0)
        assert evicted.read_report(2, "resumed", 0) == 5, evicted.describe()
        assert_undisturbed_result(cluster, evicted, job)


def test_orbax_resumes_after_losing_one_of_two_nodes_with_a_shared_directory(tmp_path: Path) -> None:
    # JAX handles SIGTERM without exiting, so the surviving rank lives until the end of its grace period.
    job = build_job("orbax", checkpoint_store="azureml://datastores/lab/paths/saved", checkpoint_shared=True, grace_period=2)
    (tmp_path / "shared").mkdir()
    (tmp_path / "lab.yml").write_text(f"{{name: lab, type: folder, path: {tmp_path}/shared}}")
    with started(tmp_path) as cluster:
        cluster.cli("datastore", "apply", "lab.yml")
        evicted = Training(cluster, "evicted", job, 2, [{"paused": 2}])
        nodes = [evicted.read_report(1, "paused", rank) for rank in range(2)]
        cluster.evict(nodes[1], 0)
        assert [evicted.read_report(2, "resumed", rank) for rank in range(2)] == [2, 2], evicted.describe()
        assert_undisturbed_result(cluster, evicted, job)
