"""`@tidegate.function`, whose calls are runs, and the backend of joblib."""

import concurrent.futures
import os
import pickle
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from conftest import is_dead, skipped, until

import tidegate
from tidegate._modes import finish
from tidegate.functions import durable

pytestmark = pytest.mark.usefixtures("bare_python")


@pytest.fixture
def remote(client, bare_python):
    return tidegate.function(python=bare_python, pool="functions")


def test_a_call_outlives_its_program_and_runs_the_code_of_its_submission(client, bare_python, folder):
    module = f"import tidegate\n@tidegate.function(python={bare_python!r}, pool='functions')\ndef double(x): return 2 * x\n"
    (folder / "own.py").write_text(module)
    script = "import own; own.double.options(name='doubled', hold=True).spawn(21)"
    # The name is an idempotency key, so the second submission adds nothing.
    for _ in range(2):
        subprocess.check_call([sys.executable, "-c", script], env=os.environ | client.variables())
    (folder / "own.py").write_text("raise SystemExit")
    call = tidegate.Call.from_name("doubled")
    with pytest.raises(concurrent.futures.TimeoutError, match="goes on"):
        call.result(0)
    call.run.release()
    assert concurrent.futures.wait([call]).done == {call}
    assert call.result() == 42 and tidegate.Call.from_name("doubled").done()


def test_remote_shows_output_and_raises_the_exception(remote, capsys):
    @remote
    def invert(x):
        print("inverting", x)
        return 1 / x

    assert invert(2) == 0.5 and invert.remote(invert.spawn(4)) == 4
    assert capsys.readouterr().out == "inverting 2\ninverting 0.25\n"
    with pytest.raises(ZeroDivisionError) as raised:
        invert.remote(0)
    assert "return 1 / x" in str(raised.value.__cause__)


def test_a_remote_method_receives_its_instance(remote):
    class Scale:
        factor = 2

        @remote
        def apply(self, x):
            return self.factor * x

    scale = Scale()
    scale.factor = 3
    assert scale.apply(2) == Scale.apply(scale, 2) == scale.apply.options(name="scaled").remote(2) == 6
    with pytest.raises(tidegate.Refused, match="holds the arguments"):
        scale.apply.options(name="scaled").spawn(4)


def test_files_written_by_a_call_are_saved(client, remote):
    save = remote(lambda: Path("model.pt").write_text("weights")).options(name="saved", client=client)
    assert save.remote() == 7 and client.run("saved").read("model.pt") == b"weights"


def test_spawn_does_not_block_on_future_arguments_but_program_exit_does(client, bare_python, folder):
    (folder / "word").write_text("early")
    script = f"""
import pathlib, tidegate
remote = tidegate.function(python={bare_python!r}, pool="functions")
first = remote(abs).options(name="head", hold=True).spawn(-2)
second = remote(lambda n: n * open("word").read()).options(name="middle", code=".").spawn(first)
remote(round).options(name="tail", after=second).map([0.25], kwargs=dict(ndigits=1))
pathlib.Path("word").write_text("late")
assert not (second.done() or second.running() or second.stdout())
"""
    with subprocess.Popen([sys.executable, "-c", script], env=os.environ | client.variables(), stderr=subprocess.PIPE) as program:
        try:
            assert b"release head" in program.stderr.readline()
            assert program.stderr.readline().endswith(b"wait for their arguments: middle, tail\n")
        finally:
            client.run("head").release()
    assert tidegate.Call.from_name("middle").result() == "earlyearly" and list(tidegate.CallMap.from_name("tail")) == [0.2]
    assert not client.runs(text="-waits-")


def test_dependencies_given_as_a_generator_apply_to_every_call(remote):
    dependent = remote(abs).options(after=(name for name in ["absent"]))
    for _ in range(2):
        with pytest.raises(tidegate.Refused, match="absent"):
            dependent.spawn(1)


def test_failure_and_cancellation_propagate_to_dependent_calls(remote):
    first = concurrent.futures.Future()
    with pytest.raises(tidegate.Refused, match="no pool named absent"):
        remote(abs).options(pool="absent").spawn(first)
    failed = remote(abs).spawn(first)
    cancelled = remote(abs).spawn(first)
    behind = remote(abs).options(after=cancelled).spawn(1)
    with pytest.raises(concurrent.futures.TimeoutError, match="waits for its arguments"):
        failed.result(0)
    assert cancelled.cancel() and concurrent.futures.wait([behind]).done and behind.cancelled()
    first.set_exception(KeyError("first"))
    assert not concurrent.futures.wait([failed, cancelled]).not_done and isinstance(failed.exception(), KeyError)


def test_map_keeps_successful_results_and_retries_only_failed_calls(remote, folder, monkeypatch):
    monkeypatch.setattr(durable, "OWN_INPUTS", 2)

    @remote
    def measure(data):
        if data[0] == 1 and not (folder / "mended").exists():
            raise OSError("not yet")
        return len(data), os.environ["TIDEGATE_ATTEMPT"]

    calls = measure.options(max_concurrent=2).map([bytes([n]) * 100_000 for n in range(3)], return_exceptions=True)
    first, error, last = calls
    assert first == last == calls[-1] == (100_000, "1") and isinstance(error, OSError)
    assert calls[::2] == [first, last]
    with pytest.raises(pickle.PicklingError, match=r"list\(calls\)"):
        remote(len).spawn(calls)
    (folder / "mended").touch()
    assert calls.retry() == 1
    assert [attempt for _, attempt in tidegate.CallMap.from_name(calls.name)] == ["1", "2", "1"]
    assert list(measure.map([])) == []


def test_map_handles_100_000_calls_and_streams_the_results(remote, folder):
    @remote
    def first_is_slow(number):
        while number != 1:
            time.sleep(1)
        return number

    calls = first_is_slow.options(max_concurrent=2).map(range(100_000), order_outputs=False)
    assert len(calls) == 100_000 and next(iter(calls)) == 1
    stored = calls.run.details()["job"]["inputs"]["calls"]["path"].removeprefix("blob:")
    assert finish(calls.run._link.send("GET", f"/blobs/{stored}"))[1].count(b"first_is_slow") == 0, "the function is stored once"
    calls.cancel()
    with pytest.raises(concurrent.futures.CancelledError):
        calls[99_999]


def test_a_call_resumes_from_its_checkpoint_after_an_eviction_or_timeout(client, remote):
    @remote
    def train():
        stops = tidegate.load_checkpoint(0)
        print("stops:", stops)
        while stops < 2:
            time.sleep(0.01)
            if tidegate.stopping():
                tidegate.save_checkpoint(stops + 1)
        return stops

    client.put_pool("evicted", size="Standard_D2s_v3", tier="low_priority", max_instances=1)
    call = train.options(pool="evicted").spawn()
    until(lambda: "stops: 0" in call.stdout())
    client.request("POST", f"/nodes/{call.run.details()['attempts'][-1]['node']}/evict", {"notice_s": 2})
    until(lambda: "stops: 1" in call.stdout())
    call.run.set(timeout=1)
    with pytest.raises(tidegate.CallFailed, match="ran longer.*`time=` allows it 1 s"):
        call.result()
    call.run.set(timeout=0)
    call.run.retry()
    assert tidegate.Call.from_name(call.name).result() == 2


def test_a_call_counts_as_cancelled_only_after_all_its_processes_exit(remote):
    @remote
    def stubborn():
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        print(subprocess.Popen(["sleep", "600"], start_new_session=True).pid)
        time.sleep(600)

    call = stubborn.options(set={"tidegate.grace_period": 0}).spawn()
    until(lambda: call.stdout().endswith("\n"))
    assert call.running() and call.cancel() and call.cancelled()
    assert is_dead(call.stdout())
    with pytest.raises(concurrent.futures.CancelledError):
        call.result()


def test_an_out_of_memory_error_reports_the_limit_and_the_peak(remote):
    call = remote(lambda: len(b"x" * (300 << 20))).options(memory="100Mi").spawn()
    if call.exception() is None:
        skipped("this machine lets the server make no cgroups")
    with pytest.raises(tidegate.CallFailed, match=r"out of memory.*allows it 100 MiB, and its peak was \d+ MiB"):
        call.result()


def test_a_grid_search_matches_local_scores_despite_an_eviction(client, folder, caplog):
    import joblib
    from sklearn.datasets import load_iris
    from sklearn.model_selection import GridSearchCV
    from sklearn.svm import SVC

    def score(model, x, y):
        """The first fit on a node stays there until the node is gone."""
        if node := os.environ.get("TIDEGATE_NODE"):
            try:
                os.symlink(f"n{node}", folder / "victim")
                time.sleep(600)
            except FileExistsError:
                pass
        return model.score(x, y)

    def scores():
        search = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "gamma": [0.01, 1]}, scoring=score, error_score="raise")
        return search.fit(*load_iris(return_X_y=True)).cv_results_["mean_test_score"].tolist()

    def take_away():
        until((folder / "victim").is_symlink)
        client.request("POST", f"/nodes/{os.readlink(folder / 'victim')}/evict", {"notice_s": 0})

    client.put_pool("grid", size="Standard_D2s_v3", tier="low_priority", max_instances=2)
    with concurrent.futures.ThreadPoolExecutor() as threads, joblib.parallel_config(backend="tidegate", pool="grid", cpus=2):
        taken = threads.submit(take_away)
        assert joblib.effective_n_jobs(-1) == 2
        on_the_pool = scores()
        taken.result()
    assert on_the_pool == scores() and "starts again" in caplog.text


def test_a_second_joblib_block_does_not_wait_for_the_first(client):
    import joblib

    client.put_pool("blocks", size="Standard_D2s_v3", max_instances=1)
    for idle_timeout in (1e6, 1):
        with joblib.parallel_config(backend="tidegate", pool="blocks", cpus=2, idle_timeout=idle_timeout):
            assert joblib.Parallel()([joblib.delayed(abs)(-1)]) == [1]
    with pytest.raises(TypeError, match="no option 'cpu'; the options are max_workers"):
        joblib.parallel_config(backend="tidegate", cpu=3)


def test_nested_joblib_calls_finish_on_one_slot(client):
    import joblib

    def outer(count):
        with joblib.parallel_config(backend="tidegate"):
            return sum(joblib.Parallel()(joblib.delayed(joblib.cpu_count)() for _ in range(count))), os.environ["TIDEGATE_RUN"]

    with joblib.parallel_config(backend="tidegate", pool="functions", max_workers=1, idle_timeout=1):
        sums, runs = zip(*joblib.Parallel()(joblib.delayed(outer)(count) for count in (1, 2, 3)), strict=True)
        assert sums == (1, 2, 3) and len(set(runs)) == 1
        with pytest.raises(ZeroDivisionError):
            joblib.Parallel()(joblib.delayed(divmod)(1, x) for x in (1, 0))
