"""A laptop that has installed only the client's wheel, and a full server with TLS. `make test-laptop` runs these tests.

`TIDEGATE_CLIENT_BIN` names the client, and `TIDEGATE_BIN` the full program, which only test_with_cluster.py needs. On Linux, a
client that ends in `.exe` runs under Wine, and `LAPTOP_PYTHON` names a Python for Windows. `LAPTOP_SERVER_PORT` fixes the port.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import NamedTuple

import pytest

PACKAGING = Path(__file__).parents[2] / "packaging"
CLIENT = Path(os.environ["TIDEGATE_CLIENT_BIN"]).absolute()
IS_WINDOWS = CLIENT.suffix == ".exe"
IS_WINE = IS_WINDOWS and sys.platform != "win32"
IS_LINUX = sys.platform == "linux" and not IS_WINE


def build_environment(home: Path) -> dict[str, str]:
    """Hides the user's own contexts and cluster."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("TIDEGATE_", "XDG_", "WINEPREFIX", "PYTHON"))}
    return kept | {"HOME": str(home), "APPDATA": str(home / "AppData"), "PYTHONIOENCODING": "utf-8"}


def to_laptop_path(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\") if IS_WINE else str(path)


class Laptop:
    """Installs the wheel with pip, and runs what that has installed."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._variables = build_environment(home)
        self._python = os.environ["LAPTOP_PYTHON"] if IS_WINE else sys.executable
        build = [sys.executable, PACKAGING / "client_wheel.py", home, "--program", CLIENT]
        wheel = Path(os.environ.get("LAPTOP_WHEEL") or subprocess.check_output(build, text=True).strip()).absolute()
        prefix = home / "installed here"
        options = ["--no-index", "--no-deps", "--no-compile", "--ignore-installed", "--prefix", to_laptop_path(prefix)]
        self.python("-m", "pip", "install", *options, to_laptop_path(wheel))
        self._variables["PYTHONPATH"] = to_laptop_path(next(prefix.rglob("site-packages")))
        self.program = prefix / ("Scripts/tidegate.exe" if IS_WINDOWS else "bin/tidegate")

    def tidegate(self, *arguments: str, code: int = 0, stdin: str = "") -> str:
        return self._run([str(self.program), *arguments], code, stdin)

    def python(self, *arguments: str, code: int = 0) -> str:
        return self._run([self._python, *arguments], code, "")

    def _run(self, command: list[str], code: int, stdin: str) -> str:
        command = [str(PACKAGING / "wine.sh"), *command] if IS_WINE else command
        pipes = {"input": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        ended = subprocess.run(command, env=self._variables, encoding="utf-8", errors="surrogateescape", check=False, **pipes)
        assert ended.returncode == code, ended.stdout
        return ended.stdout


@contextmanager
def keep_wine_running(home: Path) -> Iterator[None]:
    """Otherwise each command would start Wine's services, which keep its output open for seconds."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([PACKAGING / "wine.sh", "cmd"], env=build_environment(home), **pipes) as shell:
        assert shell.stdout.readline(), "Wine has not started"
        yield
        shell.stdin.write(b"exit\n")


class Server(NamedTuple):
    url: str
    token: str
    fingerprint: str


@pytest.fixture(scope="session")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    home = tmp_path_factory.mktemp("laptop")
    with keep_wine_running(home) if IS_WINE else nullcontext():
        yield Laptop(home)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory of a test, which is empty."""
    (tmp_path / "my project").mkdir()
    monkeypatch.chdir(tmp_path / "my project")
    return tmp_path / "my project"


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server with the token of a user who is no administrator."""
    home = tmp_path_factory.mktemp("server")
    (home / "server.toml").write_text("[http]\ntls = true\n")
    program = [os.environ["TIDEGATE_BIN"], "--output=json"]
    address = f"127.0.0.1:{os.environ.get('LAPTOP_SERVER_PORT', '0')}"
    variables = build_environment(home) | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    up = [*program, "up", "--config=server.toml", f"--http={address}", "--on-sigterm=stop"]
    with subprocess.Popen(up, cwd=home, env=variables, stdout=subprocess.PIPE) as process:
        try:
            url = json.loads(process.stdout.readline())["servers"][0]
            assert url.startswith("https://")
            user = json.loads(subprocess.check_output([*program, "user", "create", "student"], env=variables))
            status = json.loads(subprocess.check_output([*program, "status"], env=variables))
            yield Server(url, user["token"], status["authority"]["fingerprint"])
        finally:
            process.terminate()
