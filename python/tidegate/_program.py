"""Finds and runs the program `tidegate`, which reads job files and contexts, and packs and unpacks folders."""

import importlib.metadata
import json
import logging
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from ._display import ProgressBar
from ._modes import Awaiting, Blocking
from ._system import IS_WINDOWS, create_temporary_file, open_terminal
from .errors import InDoubt, Refused, TidegateError, Unreachable, UsageError

log = logging.getLogger("tidegate")

#: A process runs this many commands at once, so that a thousand tasks do not use up its files.
MAX_COMMANDS = 16
#: The process that has started each; a forked child does not count those of its parent.
_commands: list[int] = []
#: The variables that make the program's messages the same in every terminal.
_DISPLAY = {"NO_COLOR": "1", "TERM": "xterm"}


def program() -> str:
    """The path of the program: `TIDEGATE_BIN`, the one that was installed with this package, or the one in `PATH`."""
    if not (found := find_program()):
        raise UsageError(
            "this call needs the program `tidegate`, which is not installed here; install the wheel for this system, "
            "or set TIDEGATE_BIN to its path. Without it, a client can still list runs and read their logs, metrics and files"
        )
    return os.path.abspath(shutil.which(found) or found)


def find_program() -> str | None:
    return os.environ.get("TIDEGATE_BIN") or _find_installed() or shutil.which("tidegate")


@cache
def _find_installed() -> str | None:
    packages = Path(__file__).parent.parent
    # The installer has recorded where it put the program. Only `pip install --target` moves it afterwards.
    name = "tidegate.exe" if IS_WINDOWS else "tidegate"
    places = [packages / "bin" / name]
    for package in importlib.metadata.distributions(name="tidegate", path=[str(packages)]):
        # The full program behind the command has the same name, in `libexec`.
        places += [packages / file for file in package.files or [] if file.name == name and "libexec" not in file.parts]
    return next((str(place.resolve()) for place in places if place.is_file()), None)


def format_variable(name: str, value: str) -> str:
    """The option for a variable. A value that the program inherits stays out of its arguments, which other users can see."""
    is_replaced = name.startswith("TIDEGATE_") or name in _DISPLAY
    return f"--env={name}" if os.environ.get(name) == value and not is_replaced else f"--env={name}={value}"


async def run_program(mode: Blocking | Awaiting, arguments: Sequence[str], environment: Mapping[str, str], **how: Any) -> Any:
    """Returns what a command prints as JSON. Its messages go to the logger, or into the error."""
    while _commands.count(owner := os.getpid()) >= MAX_COMMANDS:
        await mode.sleep(0.05)
    _commands.append(owner)
    try:
        return await _run(mode, arguments, environment, **how)
    finally:
        _commands.remove(owner)


async def _run(
    mode: Blocking | Awaiting,
    arguments: Sequence[str],
    environment: Mapping[str, str],
    *,
    stdin: bytes = b"",
    folder: str | os.PathLike[str] | None = None,
    progress: bool | None = None,
    has_keywords: bool = False,
) -> Any:
    if folder is not None and not os.path.isdir(folder):
        raise UsageError(f"`folder`: {os.path.abspath(folder)} is not a directory")
    command = [program(), "--output=json", *arguments]
    with (
        open_terminal() as (stderr, read_terminal),
        tempfile.TemporaryFile() as given,
        tempfile.TemporaryFile() as printed,
        create_temporary_file() as reported,
        ProgressBar(progress) as bar,
    ):
        given.write(stdin)
        given.seek(0)
        variables = {**environment, **_DISPLAY, "TIDEGATE_ERROR_FORMAT": "text"}
        variables["TIDEGATE_ERROR_FILE"] = str(reported)
        try:
            process = subprocess.Popen(command, stdin=given, stdout=printed, stderr=stderr, cwd=folder, env=variables)
        except OSError as error:
            raise UsageError(f"cannot start {command[0]}: {error}") from error
        terminal_output = b""
        pause = 0.001
        try:
            while True:
                code = process.poll()
                while chunk := read_terminal():
                    terminal_output += chunk
                if code is not None:
                    break
                if frame := _render_line(terminal_output.rpartition(b"\n")[2]):
                    drawn = re.search("[█░]+", frame)
                    bar.show(re.sub(" *[█░]+", "", frame), drawn[0].count("█") / len(drawn[0]) if drawn else None)
                pause = min(pause * 1.2, 0.1)
                await mode.sleep(pause)
        finally:
            process.kill()
            process.wait()
        printed.seek(0)
        stdout_bytes = printed.read()
        report = reported.read_bytes()
    messages = [line for line in map(_render_line, re.split(b"\r?\n", terminal_output)) if line]
    if code != 0:
        text = re.sub(r"(?m)^error: ", "", "\n".join(line for line in messages if not line.startswith("code: ")))
        text = reword_for_keywords(text) if has_keywords else text
        raise _build_error(code, text or f"{command[0]} has ended with code {code}", report)
    for line in messages:
        log.log(logging.INFO if re.match(r"code: |[^:]+: \d+ files?, [\d.]+ \w+$", line) else logging.WARNING, "%s", line)
    with suppress(ValueError):
        return json.loads(stdout_bytes or "null")
    return stdout_bytes.decode(errors="replace")


def _build_error(code: int, text: str, report: bytes) -> TidegateError:
    try:
        facts = json.loads(report)
    except ValueError:
        # The program was killed.
        facts = {}
    if code == 7:
        return InDoubt(text, facts.get("run"))
    error = Refused(text, facts.get("problem")) if code == 3 else {2: UsageError, 4: Unreachable}.get(code, TidegateError)(text)
    error._findings = tuple(facts.get("findings", ()))
    return error


def reword_for_keywords(text: str) -> str:
    """An error about options, for a caller who has given them as keywords and has seen no command line."""
    text = re.sub(r"(?ms)^error: |\s*^(Usage: |For more information, try).*", "", text)
    return re.sub(r"(?:^|'(?=--[a-z-]+ <))--([a-z-]+)(?: <[^']*>')?", lambda flag: f"`{flag[1].replace('-', '_')}`", text)


def _render_line(line: bytes) -> str:
    """What a terminal shows of a line that was drawn several times."""
    return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", line.rpartition(b"\r")[2].decode(errors="replace")).rstrip()
