"""A student's work from a laptop, against a full server."""

import json
from pathlib import Path

import pytest
from conftest import IS_LINUX, IS_WINDOWS

PROJECT = {
    "run.sh": "#!/bin/sh\nset -e\nexec python3 src/train.py\n",
    "src/train.py": """import os
words = open("data/wörter/list.txt").read().split()
os.makedirs("outputs/model")
open("outputs/model/weights.bin", "wb").write(bytes(range(256)))
print("trained on", len(words), "words")
""",
    "data/wörter/list.txt": "one two three\n",
}


def write_files(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(text.encode())
        # Windows has no executable bit, so its client must do without.
        if name.endswith(".sh") and not IS_WINDOWS:
            Path(name).chmod(0o755)


@pytest.fixture(scope="module", autouse=True)
def log_in(laptop, server):
    laptop.tidegate("login", server.url, "--fingerprint", server.fingerprint, stdin=f"{server.token}\r\n")


def test_the_login_is_saved_in_the_default_directory_of_the_system(laptop, server):
    assert json.loads(laptop.tidegate("user", "whoami", "--output=json"))["name"] == "student"
    pattern = ".wine/drive_c/users/*/AppData/Roaming/tidegate/**/*" if IS_WINDOWS else ".config/tidegate/**/*"
    [saved] = [path for path in laptop.home.glob(pattern) if path.is_file() and server.token in path.read_text()]
    assert IS_WINDOWS or saved.stat().st_mode & 0o077 == 0


def test_a_project_is_submitted_followed_and_downloaded(laptop):
    write_files(PROJECT)
    assert "trained on 3 words" in laptop.tidegate("submit", "--name", "first", "--stream", "--", "./run.sh")
    assert "trained on 3 words" in laptop.tidegate("run", "logs", "first")
    laptop.tidegate("run", "download", "first")
    assert Path("first/outputs/model/weights.bin").read_bytes() == bytes(range(256))


def test_a_shell_script_with_crlf_gives_an_error_that_names_it(laptop):
    write_files({"run.sh": "#!/bin/sh\r\necho hello\r\n"})
    # Linux has always accepted such a script, so there the client warns, and the run fails.
    printed = laptop.tidegate("submit", "--wait", "--", "./run.sh", code=1 if IS_LINUX else 2)
    assert "CRLF" in printed and "run.sh" in printed


def test_python_submits_and_downloads_with_only_the_client(laptop):
    write_files(PROJECT)
    script = """
import pathlib, tidegate
client = tidegate.Client()
run = client.submit("./run.sh")
print(run.wait(progress=False)["state"], run.logs())
run.download("got")
code = client.upload({"run.sh": pathlib.Path("run.sh"), "src": pathlib.Path("src"), "data": pathlib.Path("data")})
client.submit({"command": "./run.sh", "code": code}).wait(progress=False)
try:
    client.submit("true", pool="missing")
except tidegate.Refused as error:
    print("refused:", error)
"""
    printed = laptop.python("-c", script)
    assert "Completed trained on 3 words" in printed
    assert "missing" in printed.partition("refused: ")[2]
    assert Path("got/outputs/model/weights.bin").read_bytes() == bytes(range(256))


def test_functions_execute_on_linux(laptop):
    script = """
import os, pathlib, pickle, sys, tidegate
from os import getcwd
from os.path import isdir, join
from tools.sums import double

@tidegate.function
def describe(path):
    assert isdir(getcwd()) and join("a", "b") == "a/b"
    return sys.platform, double(21), path / "b"

assert describe.remote(pathlib.Path("x", "a")) == ("linux", 42, pathlib.PurePosixPath("x/a/b"))
with tidegate.Executor(max_workers=1) as executor:
    assert list(executor.map(double, [1, 2, bytes(3 << 20)])) == [2, 4, bytes(6 << 20)]
    print(executor.submit(lambda: os.kill(os.getpid(), 9)).exception())
try:
    describe.remote(pathlib.Path.cwd())
except pickle.PicklingError as error:
    print(error)
"""
    write_files({"main.py": script, "tools/__init__.py": "", "tools/sums.py": "def double(x):\r\n    return 2 * x\r\n"})
    printed = laptop.python("main.py")
    assert "SIGKILL" in printed
    assert ("is a path on this Windows machine" in printed) == IS_WINDOWS


def test_a_pipeline_of_functions_runs(laptop):
    script = """
import pathlib, tidegate

@tidegate.function
def count(words):
    return len(pathlib.Path(words).read_text().split())

@tidegate.function
def double(number):
    return 2 * number

@tidegate.pipeline
def both():
    double(count(pathlib.Path("data/wörter/list.txt")))

print(tidegate.Client().submit(both()).wait(progress=False)["state"])
"""
    write_files(PROJECT | {"main.py": script})
    assert "Completed" in laptop.python("main.py")
