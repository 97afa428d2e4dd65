"""Parallel jobs: tables, scripts that fail, Azure ML's public pipelines, and batch endpoints from Python."""

import errno
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import OUTSIDE, REPOSITORY, skipped, tool

import tidegate


def score(client: tidegate.LocalServer, script: str, data: dict[str, str], **keys: Any) -> tuple[str, Path]:
    """Runs a parallel job. Returns how it ended with its logs, and the folder with its outputs."""
    Path("src").mkdir(exist_ok=True)
    Path("src/score.py").write_text(script)
    task = {"code": "src", "entry_script": "score.py", "append_row_to": "${{outputs.o}}/rows", **keys.pop("task", {})}
    job = {"type": "parallel", "inputs": {"d": data}, "input_data": "${{inputs.d}}", "outputs": {"o": {}}, "task": task, **keys}
    name = client.submit(job).name
    output = cli_output(client, "run", "wait", name) + cli_output(client, "logs", f"{name}-shards", "--all")
    cli_output(client, "run", "download", f"{name}-merge", "--all")
    return output, Path(f"{name}-merge")


def cli_output(client: tidegate.LocalServer, *args: str) -> str:
    """What a command prints for this server."""
    variables = {**os.environ, "TIDEGATE_SERVER": client.servers[0], "TIDEGATE_TOKEN": (client.data / "token").read_text().strip()}
    ended = subprocess.run([tidegate.program(), *args], env=variables, capture_output=True, text=True, check=False)
    return ended.stdout + ended.stderr


@pytest.fixture
def files() -> dict[str, str]:
    Path("in").mkdir()
    for name in ["a", "crashes", "flaky", "hangs", "raises", "short", "z"]:
        Path("in", name).touch()
    return {"path": "in"}


UNLISTED = """
import argparse, os, sys
from tidegate_parallel import Plan
def scandir(path, real=os.scandir):
    if os.path.basename(path) == "part":
        raise OSError(int(sys.argv[1]), "mocked", path)
    return real(path)
os.scandir = scandir
print(*Plan(argparse.Namespace(input="in", partition_key=[], unit="files", size=1)).files)
"""


def list_input(folder: Path, error: int = errno.EACCES) -> subprocess.CompletedProcess[str]:
    variables = {**os.environ, "PYTHONPATH": str(REPOSITORY / "nodes/control/programs/python")}
    command = [sys.executable, "-B", "-c", UNLISTED, str(error)]
    return subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("error", [errno.EIO, errno.EACCES])
def test_a_directory_that_cannot_be_listed_is_an_error(tmp_path: Path, error: int) -> None:
    (tmp_path / "in/part").mkdir(parents=True)
    ended = list_input(tmp_path, error)
    assert ended.returncode == 1 and "the directory part of the input cannot be listed" in ended.stderr


def test_the_files_behind_a_link_to_a_directory_are_listed_once(tmp_path: Path) -> None:
    for name in ["in/own/a", "other/b"]:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    for link, target in [("in/alias", "in/own"), ("in/linked", "other"), ("in/twice", "other"), ("other/back", "in")]:
        (tmp_path / link).symlink_to(tmp_path / target)
    assert list_input(tmp_path).stdout == "in/own/a in/linked/b\n"
    (tmp_path / "in/up").symlink_to(tmp_path)
    assert "the link up leads to a directory above" in list_input(tmp_path).stderr


FAULTS = """
import os, time
def run(paths):
    name = os.path.basename(paths[0])
    if name == "flaky" and not os.path.exists("tried"):
        open("tried", "w")
        raise OSError("once")
    {"crashes": os.abort, "hangs": lambda: time.sleep(600), "raises": lambda: 1 / 0}.get(name, str)()
    return [] if name == "short" else [name]
"""


def test_each_failed_item_is_counted_and_listed(client: tidegate.LocalServer, files: dict[str, str]) -> None:
    keys = {"mini_batch_size": 1, "max_concurrency_per_instance": 2, "retry_settings": {"max_retries": 1, "timeout": 1}}
    output, got = score(client, FAULTS, files, resources={"instance_count": 2}, **keys)
    assert "Failed" in output and "7 items read, 3 scored, 4 failed" in output
    assert (got / "named/o/rows").read_text() == "a\nflaky\nz\n"
    failed = {line["items"][0]: line["error"] for line in map(json.loads, (got / "outputs/failed.jsonl").read_text().splitlines())}
    assert "SIGABRT" in failed["crashes"] and "more than 1 s" in failed["hangs"]
    assert "ZeroDivisionError" in failed["raises"] and "0 rows for 1 items" in failed["short"]


@pytest.mark.parametrize(
    ("script", "keys", "expected"),
    [
        ("def init(): open('weights')\ndef run(paths): pass", {}, "line 1, in init"),
        ("def run(paths): pass", {}, "7 items read, 0 scored, 7 failed; nothing was scored"),
        (
            "def run(paths): return paths[1:]",
            {"error_threshold": 1, "resources": {"instance_count": 2}},
            "`error_threshold` allows",
        ),
        ("import os\ndef init(): os.kill(os.getpid(), 40)\ndef run(paths): pass", {}, "was killed by signal 40"),
        ("def run(paths): 1 / 0", {"mini_batch_error_threshold": 0}, "`mini_batch_error_threshold` allows (0)"),
    ],
)
def test_a_failed_parallel_run_reports_the_cause(
    client: tidegate.LocalServer, files: Any, script: str, keys: Any, expected: str
) -> None:
    output, _ = score(client, script, files, mini_batch_size=4, **keys)
    assert "Failed" in output and expected in output


def test_parallel_scoring_of_a_table_matches_a_single_process(client: tidegate.LocalServer) -> None:
    Path("t.csv").write_text("n,kind\n" + "".join(f"{n},k{n % 3}\n" for n in range(100_000)))
    table = {"type": "uri_file", "path": "t.csv"}
    variables = {"PATH": f"{Path(tool('mlflow3')).parent}:/usr/bin:/bin"}
    keys = {"resources": {"instance_count": 2}, "environment_variables": variables}
    header = {"program_arguments": "--append_row_dataframe_header True"}
    output, got = score(client, "def run(t): return t.assign(n=t.n * 2)", table, mini_batch_size="10kb", task=header, **keys)
    assert "100000 items read, 100000 scored" in output
    assert (got / "named/o/rows").read_text() == "n kind\n" + "".join(f"{n * 2} k{n % 3}\n" for n in range(100_000))
    script = "def run(t, context): return [(context.partition_key_value['kind'], len(t))]"
    output, got = score(client, script, table, partition_keys=["kind"], **keys)
    assert (got / "named/o/rows").read_text() == "('k0', 33334)\n('k1', 33333)\n('k2', 33333)\n" and "0 failed" in output


def test_the_result_reports_dropped_rows_and_invalid_cells(client: tidegate.LocalServer) -> None:
    Path("t.csv").write_text("id,size\n007,1\n008,#DIV/0!\n009,3\n")
    table = {"type": "uri_file", "path": "t.csv"}
    variables = {"PATH": f"{Path(tool('mlflow3')).parent}:/usr/bin:/bin"}
    output, got = score(client, "def run(t): return t.dropna()", table, mini_batch_size="1kb", environment_variables=variables)
    assert "2 scored, 1 failed; row 2 of `size` has '#DIV/0!'" in output
    assert (got / "named/o/rows").read_text() == "007 1\n009 3\n"
    assert json.loads((got / "outputs/failed.jsonl").read_text())["missing"] == 1


def test_a_checkpoint_with_a_missing_file_keeps_only_the_earlier_results(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(REPOSITORY / "nodes/control/programs/python")
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    from tidegate_journal import Journal

    journal = Journal(Path("kept"), "plan")
    journal.outputs.mkdir()
    for index in range(3):
        (journal.outputs / str(index)).write_text("x")
        journal.add({"index": index}, b"row\n")
        journal.save()
    assert list(Journal(Path("kept"), "plan").records) == [0, 1, 2]
    (journal.outputs / "1").unlink()
    assert list(Journal(Path("kept"), "plan").records) == [0]
    assert not Journal(Path("kept"), "another input").records


TABLE = "paths: [{file: ./t.csv}]\\ntransformations: [read_delimited: {}]"
#: For each public pipeline, stand-ins for the programs and data that it names, and its end.
PUBLIC = {
    "parallel/1a_oj_sales_prediction": (
        {
            "oj_sales_data/oj_sales_data.csv": "Store,Brand,Quantity\n1,a,5\n1,b,6\n1,a,7\n",
            "src/partition_data/partition_data.py": "import shutil, sys\nto = sys.argv[sys.argv.index('--tabular_output_data') + 1]\n"
            f"shutil.copy(sys.argv[sys.argv.index('--data_source') + 1], to + '/t.csv')\nopen(to + '/MLTable', 'w').write('{TABLE}')",
            "src/parallel_train/parallel_train.py": "import sys\ndef run(rows, context):\n"
            "    rows.to_csv(sys.argv[-1] + '/' + '_'.join(context.partition_key_value.values()))\n    return []",
        },
        "3 items read, 3 scored",
    ),
    "parallel/2a_iris_batch_prediction": (
        {
            "neural-iris-mltable/iris.csv": "a,b\n" + "1.5,2\n" * 5000,
            "iris-model/model": "",
            "script/iris_prediction.py": "from azureml_user.parallel_run import EntryScript\n"
            "def init(): EntryScript().logger.info('ready')\ndef run(rows): return rows",
        },
        "5000 items read, 5000 scored",
    ),
    "pipelines/mnist-batch-identification-using-parallel": (
        {
            "mnist_models/model": "",
            "script/prepare_data.py": "import sys\nfor n in range(12): open(f'{sys.argv[2]}/{n}.png', 'w')",
            "script/dump_mltable.py": "import sys\nopen(sys.argv[2] + '/MLTable', 'w').write('paths: [pattern: ./*.png]')",
            "script/digit_identification.py": "def run(paths): return [path[-6:] for path in paths]",
        },
        "12 items read, 12 scored",
    ),
}


@pytest.fixture
def public(client: tidegate.LocalServer) -> Iterator[Path]:
    jobs = Path(OUTSIDE.get("TIDEGATE_SHARED", REPOSITORY.parent / "shared"), "azureml/examples/cli/jobs")
    if not jobs.exists():
        skipped(f"{jobs} is missing")
    client.put_pool("cpu-cluster", size="Standard_D2s_v3", max_instances=4)
    # Unless they are mapped, the jobs' images would be fetched from Azure.
    empty = Path("empty").resolve()
    (empty / "bin").mkdir(parents=True)
    for name in (REPOSITORY / "tests/stories/azure/environments.txt").read_text().split():
        if name.startswith("conda:") or "openmpi" in name:
            cli_output(client, "config", "set", f"environments.{name}", f"{{ venv = '{empty}' }}")
    yield jobs
    cli_output(client, "pool", "delete", "cpu-cluster")


def test_public_pipelines_run_unchanged(client: tidegate.LocalServer, public: Path) -> None:
    runs = {}
    for folder, (stand_ins, end) in PUBLIC.items():
        shutil.copytree(public / folder, folder, copy_function=shutil.copyfile)
        for name, text in stand_ins.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_text(text)
        variables = {"PATH": f"{Path(tool('mlflow3')).parent}:/usr/bin:/bin"}
        runs[end] = client.submit(Path(folder, "pipeline.yml"), env=variables).name
    for end, name in runs.items():
        output = cli_output(client, "run", "wait", name)
        assert "Completed" in output and end in output, cli_output(client, "logs", name)


def test_a_batch_endpoint_scores_with_an_mlflow_model_without_code(client: tidegate.LocalServer) -> None:
    from test_scoring_server import SAVE_MODEL

    subprocess.run([tool("mlflow3"), "-c", SAVE_MODEL], check=True)
    Path("new.csv").write_text("a,b\n1,0\n0,0\n")
    variables = {"PATH": f"{Path(tool('mlflow3')).parent}:/usr/bin:/bin"}
    deployment = {"endpoint_name": "e", "name": "d", "model": {"path": "model"}, "environment_variables": variables}
    # The packages of this machine, in place of those of the model's conda.yaml.
    Path("d.yml").write_text(json.dumps({**deployment, "environment": "host"}))
    assert "created" in cli_output(client, "batch-endpoint", "apply", "--name", "e")
    assert "created" in cli_output(client, "batch-deployment", "apply", "d.yml")
    run = client.invoke_batch("e", "new.csv", name="no-code")
    assert "2 rows returned" in cli_output(client, "run", "wait", run.name)
    cli_output(client, "run", "download", run.name)
    assert Path("no-code/named/score/predictions.csv").read_text() == "yes,new.csv\nno,new.csv\n"
