"""Gives each of Azure ML's public files to a server, and prints the table of results.md.

Arguments: the program `tidegate`, and the folder of the files. The working folder must be empty.
"""

from __future__ import annotations

import functools
import http.server
import os
import re
import shutil
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Iterator

import yaml

TIDEGATE = sys.argv[1]
SHARED = Path(sys.argv[2])
HERE = Path.cwd()
VARIABLES = {"HOME": str(HERE), "PATH": f"{HERE}/bin:{os.environ['PATH']}"}
#: The kinds in the order in which they need each other.
ORDER = ["compute", "environment", "data", "model", "component", "job", "schedule", "endpoint", "deployment"]
#: What a refusal says, and the reason in the table. Any other refusal fails.
REASONS = {
    "of a registry|azureml://registries/|catalogue|has no `model`": "Azure's registries or model catalogue",
    "resources: expected a map": "a correction: Azure's client refuses the file too",
    "the task `(text|image)": "AutoML for text or images",
    "image for Triton": "Azure's image for Triton",
    "flow.dag.yaml": "a prompt flow",
    "is of kind|schedules that": "a kind that Tidegate lacks",
}
#: With the real engines, `tests/soak/automl` and `python/tests/test_parallel.py` run these.
RUN_ELSEWHERE = "job.automl\tA1\tOK|1a_oj_sales_prediction|2a_iris_batch_prediction|mnist-batch-identification"
#: Stands for `python` and `pip`: the script and all inputs must be there. A later step reads the file, and sweeps need the metrics.
PROGRAM = """#!/bin/sh
for word; do
  case $word in *.py | /*/inputs/*) test -e "$word" || exit 1 ;; esac
  if [ "$last" = --output_data ] && [ -d "$word" ]; then echo hello > "$word/hello-world.txt"; fi
  last=$word
done
tidegate metric random_metric=1 test-multi_logloss=1
"""
CONTENT = {
    "MLmodel": "flavors: {}",
    "MLTable": "paths: []",
    "conda.yaml": "{name: stand-in, dependencies: [python]}",
    "Dockerfile": "FROM scratch",
}
#: The images and environments that the files name. The server maps them to an empty directory, so runs get the mock programs.
MAPPED = (Path(__file__).parents[2] / "stories/azure/environments.txt").read_text().split()
HOSTS = ["https://azuremlexamples", "https://dprepdata", "wasbs://account-name"]


def refusal(*args: object) -> str:
    ended = subprocess.run([TIDEGATE, *map(str, args)], env=VARIABLES, capture_output=True, text=True, check=False)
    return " ".join(f"{ended.returncode} {ended.stdout} {ended.stderr}".replace("│", " ").split()) if ended.returncode else ""


def tidegate(*args: object) -> None:
    message = refusal(*args)
    assert not message, f"{args}: {message}"


def write(path: Path, text: str = "a,b\n1,2\n") -> Path:
    path = path.resolve()
    if not path.exists() and HERE in path.parents:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return path


@contextmanager
def server(name: str, config: str) -> Iterator[None]:
    command = [TIDEGATE, "up", "--http", "127.0.0.1:0", "--data", name, "--on-sigterm", "stop", "-o", "json", "--config"]
    command.append(str(write(Path(f"{name}.toml"), config)))
    with subprocess.Popen(command, env=VARIABLES, stdout=subprocess.PIPE, text=True) as process:
        try:
            url = next((found for line in process.stdout or [] for found in re.findall(r"http://[\d.:]+", line)), None)
            assert url, "the server did not start"
            VARIABLES.update(TIDEGATE_SERVER=url, TIDEGATE_TOKEN=Path(name, "token").read_text().strip())
            yield
        finally:
            process.terminate()


def stand_ins(keys: Any, folder: Path) -> None:
    """Writes the programs and data that a file names, and the examples leave out."""
    for key, value in keys.items() if isinstance(keys, dict) else []:
        stand_ins(value, folder)
        for include in value if key == "additional_includes" else []:
            write(folder / include / "file")
        if not isinstance(value, str) or re.search("[:$]", value.replace("file:", "")):
            continue
        path = folder / value.replace("file:", "")
        if key == "code":
            for name in ["main.py", *re.findall(r"[\w/-]+\.(?:py|zip|jar|txt)\b", str(keys))]:
                write(path / name, "")
        elif key == "conda_file":
            write(path, CONTENT["conda.yaml"])
        elif key == "path" and (path.suffix or keys.get("type") == "uri_file"):
            write(path)
        elif key == "path":
            for name, text in CONTENT.items():
                write(path / name, text)


def prepare() -> None:
    """Makes what the scripts beside the examples make."""
    for pool in [
        "cpu-cluster",
        "cpu-cluster-lg",
        "cpucluster",
        "batch-cluster",
        "batch-cluster-lp",
        "gpu-cluster",
        "gpu-v100-cluster",
        "1",
    ]:
        tidegate("apply", write(Path(f"{pool}.yml"), f"{{name: '{pool}', type: amlcompute, size: Standard_D4s_v3}}"))
    for name, text in {**CONTENT, "iris.csv": "a", "titanic.csv": "a", "mltable-sample/MLTable": "paths: []"}.items():
        write(Path("sample", name), text)
    for folder in ["example-data", "azureml", "data"]:
        tidegate("data", "cp", "sample", f"azureml://datastores/workspaceblobstore/paths/{folder}")
    for data in ["sampledata", "cifar-10-example"]:
        tidegate("data", "register", data, "sample")
    models = "heart-classifier heart-classifier-transforms bart-text-summarization imagenet-classifier text-embedding-ada-002"
    for number, model in enumerate([*models.split(), "my-model", "my-model"]):
        write(Path("sample", str(number)))
        tidegate("model", "register", model, "sample")
    tidegate("environment", "apply", write(Path("my-env.yml"), "{name: my-env, image: python}"))
    tidegate("endpoint", "apply", write(Path("e.yml"), "name: e"))
    tidegate("batch-endpoint", "apply", "--name", "e")


def outcome(number: int, row: list[str]) -> str:
    path, kind, needs = row[:3]
    family = kind.split(".")[0]
    name = ["--name", f"n{number}"]
    is_elsewhere = re.search(RUN_ELSEWHERE, "\t".join(row))
    runs = needs.startswith("R") and not is_elsewhere
    if family == "job":
        # That file leaves its input to the submission.
        given = ["--input", "input_data=azureml:sampledata:1"] if "with-preprocessing/pipeline-job" in path else []
        message = refusal("submit", path, *name, *given, "--wait" if runs else "--hold")
    elif family in ("endpoint", "deployment"):
        tidegate("drain")
        more = ["--endpoint", "e", *([] if ".batch" in kind else ["--no-wait"])] if family == "deployment" else []
        message = refusal(("batch-" if ".batch" in kind else "") + family, "apply", path, *name, *more)
    elif family in ("component", "environment"):
        is_named = re.search("registered_components|with-preprocessing/(env|components)", path) or family == "environment"
        message = refusal(family, "apply", path, *([] if is_named else name))
    else:
        message = refusal("apply", path)
    if message:
        return next((reason for args, reason in REASONS.items() if re.search(args, message)), f"\n{path}: {message}\n")
    return "runs" if family == "job" and (runs or is_elsewhere) else "accepted"


def main() -> None:
    shutil.copytree(SHARED / "examples/cli", "cli", copy_function=shutil.copyfile)
    subprocess.run(["chmod", "-R", "u+w", "cli"], check=True)
    rows = [line.split("\t") for line in (SHARED / "dev.tsv").read_text().splitlines()[1:]]
    rows.sort(key=lambda row: [*ORDER, row[1].split(".")[0]].index(row[1].split(".")[0]))
    for file in list(Path("cli").rglob("*.y*ml")):
        # Azure's own scripts fill in these placeholders.
        file.write_text(re.sub(r"<[A-Z_]+>|\{insert random GUID}|(?<!\$)\{\{\w+}}", "1", file.read_text()))
        stand_ins(yaml.safe_load(file.read_text()), file.parent)
    for program in ["python", "pip"]:
        write(Path("bin", program), PROGRAM).chmod(0o755)
    for file in ["datasets/iris.csv", "datasets/titanic.csv", "demo/Titanic.csv", "container-name/example-data/titanic.csv"]:
        write(Path("web", file))
    web = http.server.HTTPServer(("127.0.0.1", 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory="web"))
    threading.Thread(target=web.serve_forever, daemon=True).start()
    address = f"127.0.0.1:{web.server_port}"
    mirrors = "".join(f"'{host}.blob.core.windows.net/' = 'http://{address}/'\n" for host in HOSTS)
    # The conda file on this image has no name by which it could be mapped.
    mirrors += "'mcr.microsoft.com/mmlspark/' = 'localhost/'\n"
    mirrors += "'wasbs://nyctlc@azureopendatastorage.blob.core.windows.net/yellow' = './web'"
    write(Path("empty/bin/none"))
    # Jobs on hold and drained deployments build nothing, so any program can stand in for the tools.
    tools = "workers.uv = '/bin/false'\npreparation = {conda_program = '/bin/false', container_program = '/bin/false'}\n"
    tools += "".join(f"environments.'{name}'.venv = 'empty'\n" for name in MAPPED)
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    # Adding a datastore connects to nothing, and the server that allows their hosts gets no other file.
    for name, host in [("files", address), ("stores", "*.core.windows.net")]:
        with server(name, f"outside = false\n{tools}[[datastores.allow]]\nhosts = ['{host}']\n[mirrors]\n{mirrors}"):
            prepare()
            for number, row in enumerate(rows):
                if (row[1] == "datastore") == (name == "stores"):
                    counts[re.sub(r"(?<=^data)\..*|(?<=batch)-.*", "", row[1])][outcome(number, row)] += 1
    for kind, count in [*sorted(counts.items()), ("all", sum(counts.values(), Counter()))]:
        files = sum(count.values())
        ran = count.pop("runs", 0)
        accepted = count.pop("accepted", 0)
        reasons = "; ".join(f"{reason} ({times})" for reason, times in sorted(count.items()) if kind != "all")
        print(f"| {kind} | {files} | {accepted + ran} | {ran if kind.startswith(('job', 'all')) else ''} | {reasons} |")


main()
