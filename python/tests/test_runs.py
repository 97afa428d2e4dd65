"""The life of runs, through both clients."""

import ast
import asyncio
import os
import pickle
import runpy
import subprocess
import sys
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from conftest import REPOSITORY

import tidegate
from tidegate._display import ProgressBar
from tidegate._submit import build_command_line


def test_a_job_file_is_uploaded_with_its_inputs_and_gives_its_outputs(client, folder, caplog):
    (folder / "data.txt").write_text("ä\u2028b")
    (folder / "job.yml").write_text(
        "command: cat ${{inputs.data}} | tee ${{outputs.model}}/a.json; echo $WORD ${{inputs.n}} >&2\n"
        "inputs: {n: x, data: {type: uri_file, path: data.txt}}\noutputs: {model: {}}\n"
    )
    run = client.submit(Path("job.yml"), env={"WORD": "-a b"}, set={"inputs.n": "007"}, pool=None)
    assert "".join(run.follow("stdout")) == "ä\u2028b"
    assert run.wait()["exit_code"] == 0
    assert run.logs("stderr") == "-a b 007\n"
    assert "model" in [output["name"] for output in run.outputs()]
    assert run.read("a.json", output="model").decode() == "ä\u2028b"
    with pytest.raises(IsADirectoryError):
        run.read(".", output="model")
    assert [file.read_text() for file in run.download("got").rglob("a.json")] == ["ä\u2028b"]
    assert "1 file" not in caplog.text
    with pytest.raises(tidegate.Refused, match="paths start at the output"):
        run.read("absent", output="model")


def test_commands_and_dictionaries_get_the_projects_defaults_and_functions_do_not(client, folder, caplog):
    (folder / "pyproject.toml").write_text(
        "[tool.tidegate]\non_resume = '--resume ${{save}}'\nsave_pattern = 'step-*'\n"
        "metric_pattern = 'loss {loss}'\nmetric_file = 'log.csv'\nenv = {WORD = 'project'}\n"
    )
    expected = {"on_resume": "--resume ${{save}}", "save_pattern": "step-*", "metric_patterns": ["loss {loss}"]}
    for job in "true", {"command": "true"}:
        runs = client.submit(job, metric_file="own.csv"), client.submit(job, no_defaults=True)
        assert [run.wait()["exit_code"] for run in runs] == [0, 0]
        keys = runs[0].details()["job"]["tidegate"]
        assert keys | expected | {"metric_file": "own.csv"} == keys
        assert "tidegate" not in runs[1].details()["job"]
    client.dry_run("true", metric_file="own.csv")
    assert "save-pattern: step-*, from pyproject.toml" in caplog.text
    assert "metric-file: own.csv, from the command line (pyproject.toml has log.csv)" in caplog.text
    with tidegate.Executor(1) as executor:
        assert executor.submit(os.getenv, "WORD").result() is None


def test_uploads_skip_git_and_virtualenvs_and_report_oversized_files(client, folder, caplog):
    for name in ["train.py", ".git/config", ".venv/pyvenv.cfg", "__pycache__/a.pyc"]:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).touch()
    assert "".join(client.submit("find . -type f").follow()) == "./train.py\n"
    assert "not uploaded: __pycache__/, .venv/" in caplog.text
    with open("weights.bin", "wb") as large:
        large.truncate(20 << 30)
    with pytest.raises(tidegate.UsageError, match="the largest are weights.bin"):
        client.submit("true")


def test_a_held_run_can_be_changed_cancelled_retried_and_deleted(client):
    code = client.upload({"bin/run.sh": b"echo $TIDEGATE_ARRAY_VALUE"})
    run = client.submit({"command": "sh bin/run.sh", "code": code}, hold=True, each=["a", 2], experiment="life")
    with pytest.raises(tidegate.WaitTimeout, match="is Queued: .*held.* it goes on"):
        run.wait(0.1)
    with pytest.raises(tidegate.Refused, match="the run is Queued"):
        run.read("outputs/a")
    run.set(priority=80)
    assert run.details()["priority"] == 80
    run.cancel()
    with pytest.raises(tidegate.RunFailed, match="Canceled") as failed:
        run.wait()
    assert pickle.loads(pickle.dumps(failed.value)).status["state"] == "Canceled"
    assert run.retry()["elements"] == 2
    run.release()
    run.wait()
    assert [element["state"] for element in run.elements()] == ["Completed"] * 2
    assert run.logs(element=1) == "2\n"
    assert run.keep("2099-01-01")["keep_until"].startswith("2099")
    run.delete()
    with pytest.raises(tidegate.Refused) as refused:
        run.status()
    assert refused.value.status == 404


def test_the_error_of_a_failed_array_shows_an_element_and_its_log_tail(client, caplog):
    run = client.submit('[ $TIDEGATE_ARRAY_INDEX = 0 ] || { echo "no data" >&2; exit 3; }', count=2)
    with pytest.raises(tidegate.RunFailed, match=r"such as element 1 \(exit code 3\)\nno data"):
        run.wait()
    assert run.logs(element=1) == "no data\n" and "elements" not in caplog.text
    assert run.logs() == "".join(run.follow()) == ""
    assert caplog.text.count("has 2 elements") == 2


def test_invalid_client_calls_raise_descriptive_errors(client):
    with pytest.raises(tidegate.UsageError, match="comand"):
        client.submit({"command": "true", "comand": "true"})
    with pytest.raises(TypeError, match="no option 'gpu'"):
        client.submit("true", gpu=1)
    with pytest.raises(tidegate.Refused, match="no pool named absent"):
        client.submit("true", pool="absent")
    with pytest.raises(tidegate.UsageError, match="not a name"):
        client.run("..")
    with pytest.raises(FileNotFoundError, match="give contents as bytes"):
        client.upload({"a.py": "print(1)"})
    with pytest.raises(TypeError, match="holds a token"):
        pickle.dumps(client)


@pytest.mark.parametrize(
    ("job", "options", "text"),
    [
        ("true", {"each": []}, "`each` is empty"),
        ("true", {"array": range(0)}, "`array` is empty"),
        ("true", {"pool": ["a", "b"]}, "`pool` takes one value"),
        ("true", {"max_concurrent": 0.5}, r"for `max_concurrent`: [^\n]*\Z"),
        ("true", {"each": ["a,b"], "count": 2}, r"`each` cannot be used with `count`\Z"),
        ("true", {"memory": 16}, "'16' for `memory`"),
        ("true", {"folder": "absent"}, "absent is not a directory"),
        ("", {}, "command is empty"),
        ([], {}, "command is empty"),
        (print, {}, "tidegate.Executor"),
    ],
)
def test_errors_for_invalid_values_name_the_keyword_argument(client, job, options, text):
    with pytest.raises((tidegate.UsageError, TypeError), match=text):
        client.submit(job, **options)


def test_metrics_are_read_from_printed_lines_and_a_file(client):
    command = "echo a 1, b 2; echo c 3; echo d > log.csv; echo 4 >> log.csv"
    run = client.submit(command, metric_pattern=["a {a}, b {b}", "c {c}"], metric_file="log.csv")
    run.wait()
    metrics = client.request("GET", f"/tracked-runs/{run.name}/metrics")["metrics"]
    assert {name: points[0]["value"] for name, points in metrics.items()} == {"a": 1, "b": 2, "c": 3, "d": 4}


def test_a_run_can_be_deferred(client):
    begin = datetime.fromisoformat("2099-01-01T09:00+01:00")
    run = client.submit("true", begin=begin, cross_bookings=False)
    details = run.details()
    run.cancel()
    assert (details["deferred_until"], details["cross_bookings"]) == ("2099-01-01T08:00:00.000Z", False)


def test_options_accept_native_python_values(client):
    def job(**options):
        return client.submit("true", hold=True, **options).details()["job"]

    first = client.submit("echo $TIDEGATE_ARRAY_VALUE ${B-unset}", each=iter(["a,b", 2]), env={"B": None})
    client.submit("true", after=first).wait()
    assert [first.logs(element=index) for index in range(2)] == ["a,b unset\n", "2 unset\n"]
    given = job(array=range(1, 8, 3), time=timedelta(days=1), memory=64 << 20, after=[first])
    assert given == job(array="1-7:3", time="1d", memory="64Mi", after=first.name)
    elastic = job(nodes=range(2, 9, 2))
    assert elastic == job(nodes="2-8:2")
    assert (elastic["resources"], elastic["tidegate"]["instance_step"]) == ({"instance_count": 2, "max_instance_count": 8}, 2)
    assert job(array=[1, 5], time=1.5) == job(array="1,5", time="2s")
    for since in [timedelta(days=1), datetime.now().astimezone() - timedelta(hours=1)]:
        assert client.runs(since=since, text=first.name)
    assert not client.runs(since=datetime.fromtimestamp(4e9))
    with pytest.raises(TypeError, match="pass its name"):
        pickle.dumps(first)


def test_resubmitting_another_users_job_under_the_same_name_is_refused(client):
    ben = tidegate.Client(token=client.request("POST", "/users", {"name": "ben", "role": "contributor"})["token"])
    assert [client.submit({"command": "true"}, name="best").name for _ in range(2)] == ["best"] * 2
    with pytest.raises(tidegate.Refused, match="run best belongs to admin"):
        ben.submit({"command": "true"}, name="best")


def test_a_value_from_the_shell_stays_out_of_arguments_and_jobs(client, monkeypatch):
    monkeypatch.setenv("COLOUR", "dark blue")
    env = {"COLOUR": os.environ["COLOUR"], "SIZE": "large"}
    assert build_command_line("true", {"env": env})[0] == ["--env=COLOUR", "--env=SIZE=large", "--", "true"]
    check = 'test "$(echo $COLOUR | tr a-z A-Z)" = "DARK BLUE"'
    step = {"command": check, "environment_variables": env}
    for run in (client.submit(check, env=env), client.submit({"type": "pipeline", "jobs": {"step": step}})):
        run.wait()
        job = str(client.request("GET", f"/runs/{run.name}/job")["job"])
        assert "large" in job and "dark blue" not in job


def test_listing_a_misspelt_workspace_warns(client, caplog):
    assert tidegate.Client(workspace="typo").runs() == []
    assert "workspace typo has no pools" in caplog.text


def test_cancelling_a_wait_reports_that_the_run_continues(client):
    with pytest.raises(asyncio.CancelledError) as cancelled, client.run("long")._going_on():
        raise asyncio.CancelledError
    assert sys.version_info < (3, 11) or "client.run('long').wait()" in cancelled.value.__notes__[0]


def test_lists_fetch_all_pages_of_their_workspace(client):
    other = tidegate.Client(workspace="lists")
    other.put_pool("small", size="Standard_D2s_v5", max_instances=1)
    held = {"job": {"command": "true", "compute": "small", "tidegate": {"hold": True}}}
    other.request("POST", "/runs:batch", {"runs": [held] * 120})
    assert other.dry_run("true", pool="small")["pool"] == "small"
    assert [pool["name"] for pool in other.pools()] == ["small"]
    first = other.runs()
    everything = other.runs(["Queued", "Running"], limit=None)
    assert (len(first), first.has_more, len(everything), everything.has_more) == (100, True, 120, False)
    assert repr(first).endswith("and 50 more rows\nthe server has more: raise `limit`")


def test_asyncio_waits_run_concurrently_and_can_be_cancelled(client):
    awaiting = tidegate.AsyncClient()

    async def work():
        code = await awaiting.upload({"a": b"text"})
        run = await awaiting.submit({"command": "cat a", "code": code}, hold=True)
        first, *others = [asyncio.create_task(run.wait()) for _ in range(50)]
        await run.status()
        first.cancel()
        await run.release()
        assert {status["state"] for status in await asyncio.gather(*others)} == {"Completed"}
        return [text async for text in run.follow()], first.cancelled()

    # The connections of the first loop are of no use to the second.
    assert [asyncio.run(work()) for _ in range(2)] == [(["text"], True)] * 2


def test_a_forked_child_and_its_parent_get_their_own_responses(client):
    parent_run, child_run = (client.submit("true", hold=True) for _ in range(2))
    parent_run.status()
    child = os.fork()
    run = parent_run if child else child_run
    is_right = False
    try:
        is_right = all(run.status()["name"] == run.name for _ in range(100))
    finally:
        if not child:
            client.stop()
            os._exit(not is_right)
    assert is_right and os.waitpid(child, 0)[1] == 0
    assert client.whoami()["name"] == "admin"


def test_another_process_can_fetch_a_result_by_run_name(client):
    run = client.submit("echo kept")
    client.close()
    script = f"import tidegate; tidegate.Client().run({run.name!r}).watch()"
    assert subprocess.check_output([sys.executable, "-c", script], env=os.environ | client.variables()) == b"kept\n"


def test_tables_and_progress_bars_escape_html_and_control_characters(capsys):
    table = tidegate.Table([{"name": "<b>\x1b[0m"}])
    assert "<td>&lt;b&gt;\\x1b[0m</td>" in table._repr_html_()
    assert repr(table) == "name\n<b>\\x1b[0m"
    with ProgressBar(True) as bar:
        bar.show("a\x07", 0.5)
    assert "██████████░░░░░░░░░░  50% a\\x07" in capsys.readouterr().err


def test_the_python_types_match_the_openapi_schema_of_the_server(client):
    def lines(source):
        classes = [node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)]
        return {f"{node.name}.{ast.unparse(field)}" for node in classes for field in node.body} | {
            ast.unparse(node) for node in ast.parse(source).body if isinstance(node, ast.Assign)
        }

    described = runpy.run_path(str(REPOSITORY / "python/write_types.py"))["definitions"](client.request("GET", "/openapi.json"))
    # A server may have more keys than its clients know.
    stale = lines(Path(tidegate.types.__file__).read_text()) - lines("\n".join(described.values()))
    assert not stale, "run `make python-types`"


def test_a_sweep_exposes_its_trials_and_the_best_trial(client):
    job = {
        "trial": {"command": "echo ${{search_space.x}} > outputs/x && tidegate metric score=${{search_space.x}}"},
        "search_space": {"x": {"type": "choice", "values": [1, 3, 2]}},
        "sampling_algorithm": "grid",
        "objective": {"goal": "maximize", "primary_metric": "score"},
    }
    sweep = client.submit(job, hold=True, cpus=1)
    with pytest.raises(tidegate.Refused, match="has a value: it is Queued"):
        sweep.best()
    sweep.release()
    sweep.wait()
    assert [trial["value"] for trial in sweep.trials()] == [3, 2, 1]
    assert sweep.best()["values"] == {"x": 3}
    assert sweep.read("outputs/x") == b"3\n"


def test_a_raw_request_keeps_the_query_string_of_its_path(client):
    run = client.submit("true", count=3, hold=True)
    assert client.request("POST", f"/runs/{run.name}/cancel?element=1")["elements"] == 1
    assert run.cancel()["elements"] == 2
