"""The life of runs, through both clients."""

import ast
import asyncio
import os
import pickle
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import REPOSITORY

import tidegate
from tidegate._display import ProgressBar


def test_a_job_file_is_uploaded_with_its_inputs_and_gives_its_outputs(client, folder):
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


def test_repositories_and_environments_stay_out_and_large_files_are_named(client, folder, caplog):
    for name in ["train.py", ".git/config", ".venv/pyvenv.cfg", "__pycache__/a.pyc"]:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).touch()
    assert "".join(client.submit("find . -type f").follow()) == "./train.py\n"
    assert "not uploaded: __pycache__/, .venv/" in caplog.text
    with open("weights.bin", "wb") as large:
        large.truncate(20 << 30)
    with pytest.raises(tidegate.UsageError, match="the largest are weights.bin"):
        client.submit("true")


def test_a_held_run_is_changed_cancelled_retried_and_deleted(client):
    code = client.upload({"bin/run.sh": b"echo $TIDEGATE_ARRAY_VALUE"})
    run = client.submit({"command": "sh bin/run.sh", "code": code}, hold=True, each=["a", 2], experiment="life")
    with pytest.raises(tidegate.WaitTimeout, match="is Queued: .*held.* it goes on"):
        run.wait(0.1)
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


def test_a_failed_array_names_an_element_and_its_last_words(client):
    run = client.submit('[ $TIDEGATE_ARRAY_INDEX = 0 ] || { echo "no data" >&2; exit 3; }', count=2)
    with pytest.raises(tidegate.RunFailed, match="such as element 1\nno data"):
        run.wait()


def test_wrong_calls_say_what_is_wrong(client):
    with pytest.raises(tidegate.UsageError, match="comand"):
        client.submit({"command": "true", "comand": "true"})
    with pytest.raises(TypeError, match="no option 'gpu'"):
        client.submit("true", gpu=1)
    with pytest.raises(tidegate.Refused, match="no pool named absent"):
        client.submit("true", pool="absent")
    with pytest.raises(tidegate.UsageError, match="not a name"):
        client.run("..")
    with pytest.raises(TypeError, match="holds a token"):
        pickle.dumps(client)


def test_lists_have_all_pages_of_their_workspace(client):
    other = tidegate.Client(workspace="lists")
    other.put_pool("small", size="Standard_D2s_v5", max_instances=1)
    held = {"job": {"command": "true", "compute": "small", "tidegate": {"hold": True}}}
    other.request("POST", "/runs:batch", {"runs": [held] * 120})
    assert other.dry_run("true", pool="small")["pool"] == "small"
    assert [pool["name"] for pool in other.pools()] == ["small"]
    first, everything = other.runs(), other.runs(["Queued", "Running"], limit=None)
    assert (len(first), first.has_more, len(everything), everything.has_more) == (100, True, 120, False)
    assert repr(first).endswith("and 50 more rows\nthe server has more: raise `limit`")


def test_waits_of_asyncio_run_side_by_side_and_can_be_cancelled(client):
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


def test_a_forked_child_and_its_parent_get_their_own_answers(client):
    parents, childs = (client.submit("true", hold=True) for _ in range(2))
    parents.status()
    child = os.fork()
    run, is_right = parents if child else childs, False
    try:
        is_right = all(run.status()["name"] == run.name for _ in range(100))
    finally:
        if not child:
            client.stop()
            os._exit(not is_right)
    assert is_right and os.waitpid(child, 0)[1] == 0
    assert client.whoami()["name"] == "admin"


def test_another_process_gets_the_result_by_the_name(client):
    run = client.submit("echo kept")
    client.close()
    script = f"import tidegate; tidegate.Client().run({run.name!r}).watch()"
    assert subprocess.check_output([sys.executable, "-c", script], env=os.environ | client.variables()) == b"kept\n"


def test_text_stays_text_in_tables_and_bars(capsys):
    table = tidegate.Table([{"name": "<b>\x1b[0m"}])
    assert "<td>&lt;b&gt;\\x1b[0m</td>" in table._repr_html_()
    assert repr(table) == "name\n<b>\\x1b[0m"
    with ProgressBar(True) as bar:
        bar.show("a\x07", 0.5)
    assert "██████████░░░░░░░░░░  50% a\\x07" in capsys.readouterr().err


def test_the_types_are_those_of_the_server(client):
    def lines(source):
        classes = [node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)]
        return {f"{node.name}.{ast.unparse(field)}" for node in classes for field in node.body} | {
            ast.unparse(node) for node in ast.parse(source).body if isinstance(node, ast.Assign)
        }

    described = runpy.run_path(str(REPOSITORY / "python/write_types.py"))["definitions"](client.request("GET", "/openapi.json"))
    # A server may have more keys than its clients know.
    stale = lines(Path(tidegate.types.__file__).read_text()) - lines("\n".join(described.values()))
    assert not stale, "run `make python-types`"
