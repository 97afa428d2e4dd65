"""What the installed client does without a real server. The release workflow also runs this on macOS and Windows."""

import json
from pathlib import Path

import mock_server
from conftest import IS_LINUX, to_laptop_path


def test_the_wheel_installs_the_client_and_python_finds_it(laptop):
    version = laptop.tidegate("--version")
    assert version.strip().endswith(" client")
    assert laptop.python("-m", "tidegate", "--version") == version
    assert laptop.python("-c", "import tidegate; print(tidegate.program())").strip() == to_laptop_path(laptop.program.resolve())


def test_up_says_where_to_get_the_full_program(laptop):
    refusal = laptop.tidegate("up", code=2)
    assert "full program" in refusal and "Linux" in refusal
    assert laptop.python("-m", "tidegate", "up", code=2) == refusal
    assert "full program" in laptop.python("-c", "import tidegate; tidegate.up()", code=1).rpartition("UsageError: ")[2]


def test_every_name_of_the_package_can_be_imported(laptop):
    laptop.python("-c", "from tidegate import *")


def test_a_job_file_with_windows_line_endings_is_read(laptop):
    Path("my job.yml").write_bytes(b"command: echo hello\r\nexperiment_name: laptop\r\n")
    assert "echo hello" in json.dumps(json.loads(laptop.python("-m", "tidegate", "spec", "my job.yml")))


def test_python_asks_the_client_which_files_are_credentials(laptop):
    Path("größe").mkdir()
    for name in ".env", "data.csv":
        Path("größe", name).write_text("TOKEN=1\n")
    script = """
from pathlib import Path
from tidegate._credentials import list_uploadable
print([path.name for path in list_uploadable(Path.cwd()) if path.is_file()])
"""
    assert "['data.csv']" in laptop.python("-c", script)


def test_a_compiled_module_of_another_system_gets_a_warning(laptop):
    script = "from tidegate.functions.modules import zipped; zipped({'fast.pyd': b''})"
    assert ("cannot import it on Linux" in laptop.python("-c", script)) != IS_LINUX


def test_a_file_is_uploaded_and_a_log_reaches_a_pipe_unchanged(laptop):
    Path(".gitignore").write_text("/donn\u00e9es.csv\n", encoding="utf-8")
    Path("donne\u0301es.csv").write_bytes(b"private")
    Path("größe.py").write_bytes(b"print(1)\r\n")
    with mock_server.serve() as server:
        cluster = [f"--server={server.url}", "--token=unchecked"]
        laptop.tidegate(*cluster, "submit", "--name=first", "--", "true")
        assert b"print(1)\r\n" in server.blobs and b"private" not in server.blobs
        assert laptop.tidegate(*cluster, "logs", "first").encode(errors="surrogateescape") == mock_server.LOG
