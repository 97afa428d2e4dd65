"""Calls that a run makes are its children."""

import concurrent.futures
import os
import sys
from pathlib import Path

import pytest

import tidegate
from tidegate.functions import modules


@pytest.fixture
def whole_pool(client, bare_python):
    """Each call takes all of its pool, so its own calls can only start in its place."""
    return tidegate.function(python=bare_python, pool="functions", cpus=8)


def test_nested_calls_become_child_runs_with_their_own_options(client, whole_pool, folder):
    (folder / "data").mkdir()
    (folder / "data/word").write_text("code")

    def describe(seed):
        return seed, os.environ["ROLE"], os.environ["KEPT"], os.environ["OMP_NUM_THREADS"], Path("word").read_text()

    train = whole_pool(describe).options(cpus=1, env={"ROLE": "trainer"}, name="trainers")
    driver = whole_pool(lambda: train.map(range(2)) + train.map(range(2)))
    results = driver.options(env={"ROLE": "driver", "KEPT": "yes"}, code="data", name="driver").remote()
    assert results == 2 * [(seed, "trainer", "yes", "1", "code") for seed in range(2)]
    assert [run["name"] for run in client.request("GET", "/runs/driver/tree")["items"]] == ["trainers"]


def test_a_child_whose_code_is_not_on_the_node_is_refused(whole_pool):
    child = whole_pool(abs).options(code="elsewhere")
    with pytest.raises(tidegate.UsageError, match="not on this node"):
        whole_pool(lambda: child.remote(-1)).remote()
    assert whole_pool(lambda: child.options(code=None).remote(-1)).remote() == 1


def test_waiting_for_nested_calls_does_not_deadlock_on_a_full_pool(whole_pool):
    @whole_pool
    def count(depth):
        if depth == 2:
            chained = whole_pool(abs).spawn(count.spawn(1))
            return 1 + next(concurrent.futures.as_completed([chained])).result()
        with tidegate.Executor(1, initializer=os.chdir, initargs=["/"], pool="functions", cpus=8) as executor:
            failed = executor.submit(lambda: {}[os.getcwd()])
        return -len(failed.exception().args[0])

    assert count.remote(2) == 2


def test_a_submitted_script_calls_a_function_of_its_module(client, bare_python, folder):
    (folder / "own.py").write_text(
        f"import tidegate\n@tidegate.function(pool='functions', cpus=8, python={bare_python!r})\n"
        "def factorial(n): return n * factorial.remote(n - 1) if n > 2 else n"
    )
    script = "import own; print(own.factorial.remote(3))"
    run = client.submit([sys.executable, "-c", script], pool="functions", env={"PYTHONPATH": Path(tidegate.__file__).parents[1]})
    run.wait()
    assert run.logs("stdout") == "6\n"
    with pytest.raises(tidegate.Refused, match="only a run itself"):
        client.request("POST", f"/runs/{run.name}/lend")


def test_a_run_can_retry_its_children_but_not_itself(whole_pool):
    def driver():
        child = whole_pool(abs).options(hold=True).spawn(1)
        child.cancel()
        retried = child.run.retry()["elements"]
        child.run.cancel()
        try:
            child.run.parent.run(os.environ["TIDEGATE_RUN"]).retry()
        except tidegate.Refused as error:
            return retried, error.status

    assert whole_pool(driver).remote() == (1, 401)


def test_a_deadlock_that_lending_resources_cannot_resolve_is_an_error(client, bare_python):
    for name in ("callers", "called"):
        client.put_pool(name, size="Standard_F2s_v2", max_instances=1, idle_time_before_scale_down=0)
    client.command("quota", "set", "standardFSv2Family", "2")
    inner = tidegate.function(abs, pool="called")
    with pytest.raises(tidegate.CallFailed, match="could never start"):
        tidegate.function(lambda: inner.remote(1), python=bare_python, pool="callers").remote()


@pytest.mark.parametrize("name", ["requirements.txt", "requirements.in"])
def test_a_requirements_file_is_uploaded_with_the_modules(folder, monkeypatch, name):
    monkeypatch.setattr(modules, "_environments", set())
    (folder / name).write_text("numpy")
    tidegate.function(abs, environment=name)
    assert modules.is_environment_path(name)
    assert folder / name in modules._collect_sources().values()


def test_a_run_that_waits_for_a_child_lends_its_resources_with_any_login(client, bare_python):
    script = """
import os, tidegate
job = {"command": "true", "parent_job_name": os.environ["TIDEGATE_RUN"]}
child = tidegate.Client(os.environ["TIDEGATE_RUN_API"], token=os.environ["TIDEGATE_RUN_TOKEN"]).submit(job, pool="functions")
print(tidegate.Client().run(child.name).wait()["state"])
"""
    variables = {"PYTHONPATH": Path(tidegate.__file__).parents[1], **client.variables()}
    run = client.submit([sys.executable, "-c", script], pool="functions", env=variables)
    run.wait()
    assert run.logs("stdout") == "Completed\n"
