"""A real server for the tests. `TIDEGATE_BIN` names the program; without it, that of the installed package is used."""

import os
import re
import signal
import time
import venv
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import tidegate

REPOSITORY = Path(__file__).parents[2]
#: The variables of `make`, before the tests hide them.
OUTSIDE = dict(os.environ)


# A shell starts a command in the background with Ctrl-C ignored, and the tests that send it would hang.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="session", autouse=True)
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Hides the contexts and the cluster of the user from all tests."""
    folder = tmp_path_factory.mktemp("home")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TIDEGATE_BIN", tidegate.program())
        for name in list(os.environ):
            if name.startswith(("TIDEGATE_", "XDG_")) and name != "TIDEGATE_BIN":
                patch.delenv(name)
        patch.setenv("HOME", str(folder))
        yield folder


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current folder of a test, which is empty."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path / "project"


@pytest.fixture(scope="session")
def client(home: Path) -> Iterator[tidegate.LocalServer]:
    """The server that tests share. `tidegate.Client()` uses it too."""
    with tidegate.up() as server:
        yield server


def skipped(why: str, *, even_in_ci: bool = False) -> None:
    """Ends a test that this machine cannot run; `make` lists it. In CI it fails, as those in Rust do."""
    assert even_in_ci or OUTSIDE.get("TIDEGATE_FAULTS") != "required", f"{why}; TIDEGATE_FAULTS is `required`"
    with open(OUTSIDE.get("TIDEGATE_SKIPPED", os.devnull), "a") as listed:
        print(f"{os.environ['PYTEST_CURRENT_TEST']}: {why}", file=listed)
    pytest.skip(why)


def tool(environment: str, program: str = "python") -> str:
    """A program of an environment that `make` has installed."""
    folder = Path(OUTSIDE.get("CARGO_TARGET_DIR", REPOSITORY / "target"), "tools", environment)
    if not (folder / "installed").exists():
        skipped(f"{folder} is missing; `make test-clients` installs it")
    return str(folder / "bin" / program)


def hide_program(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the package behave as on a machine without the program."""
    monkeypatch.delenv("TIDEGATE_BIN")
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr("tidegate._program._find_installed", lambda: None)


def blocks(page: str, kind: str) -> list[str]:
    """The blocks of one kind in a page of the manual, except those that are marked as not run."""
    found = re.findall(rf"(?ms)^(<!-- not run: [^\n]*\n)?```{kind}\n(.*?)^```", (REPOSITORY / "docs" / page).read_text())
    return [code for marker, code in found if not marker]


def until(is_reached: Callable[[], object]) -> None:
    """Waits for a state. The time limit of the test ends a wait in vain."""
    while not is_reached():
        time.sleep(0.02)


@pytest.fixture(scope="session")
def bare_python(client: tidegate.LocalServer, tmp_path_factory: pytest.TempPathFactory) -> str:
    """An interpreter without any package, as on another machine. The pool `functions` has room for it on any machine."""
    client.put_pool("functions", size="Standard_D8s_v3", max_instances=1)
    folder = tmp_path_factory.mktemp("bare")
    venv.create(folder, symlinks=True)
    return str(folder / "bin/python")


def is_dead(pid: str) -> bool:
    """Whether the process has ended. A zombie counts as dead."""
    try:
        return Path(f"/proc/{int(pid)}/stat").read_text().rpartition(") ")[2][0] in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return True
