"""Runs a program in a temporary home directory, so that it can only reach its own server."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

# This only ends a command that hangs, so it leaves room for a busy machine.
TIMEOUT_SECONDS = 600


class ReleaseError(Exception):
    """A record cannot be made or compared."""


@dataclass
class Sandbox:
    home: Path

    @property
    def directory(self) -> Path:
        """The working directory of all commands. Its name becomes the default experiment of their runs."""
        return self.home / "reader"

    @property
    def environment(self) -> dict[str, str]:
        return {"HOME": str(self.home), "PATH": f"{self.home}/bin:{os.environ['PATH']}", "LANG": "C.UTF-8"}

    def try_run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )

    def run(self, *command: str | Path) -> str:
        """Returns the standard output of a command that must succeed."""
        result = self.try_run(*command)
        if result.returncode != 0:
            line = " ".join(map(str, command))
            raise ReleaseError(f"`{line}` exited with {result.returncode}:\n{result.stdout[-2000:]}{result.stderr[-2000:]}")
        return result.stdout

    @contextmanager
    def serve(self, data: str = "data") -> Iterator[None]:
        """Runs a server on a data directory in the home directory, and makes it the current context."""
        config, ready, log = (self.home / name for name in ("server.toml", "server.json", "server.log"))
        # Recorded runs must outlive the default retention of 30 days.
        config.write_text("[retention]\ndays = 36500\n")
        command = ["tidegate", "up", "--data", data, "--http", "127.0.0.1:0", "--config", config.name]
        command += ["--on-sigterm", "stop", "-o", "json"]
        with ready.open("w") as stdout, log.open("w") as stderr:
            server = subprocess.Popen(command, cwd=self.home, env=self.environment, stdout=stdout, stderr=stderr)
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            # The server prints its address after it has saved its context.
            while not ready.read_text():
                if server.poll() is not None or time.monotonic() > deadline:
                    raise ReleaseError(f"the server did not start:\n{log.read_text()[-2000:]}")
                time.sleep(0.05)
            yield
        finally:
            server.send_signal(signal.SIGTERM)
            with suppress(subprocess.TimeoutExpired):
                server.wait(TIMEOUT_SECONDS)
            server.kill()
        if server.wait() != 0:
            raise ReleaseError(f"the server did not stop cleanly:\n{log.read_text()[-2000:]}")


@contextmanager
def open_sandbox(program: Path) -> Iterator[Sandbox]:
    with tempfile.TemporaryDirectory(prefix="tidegate-") as home:
        sandbox = Sandbox(Path(home))
        sandbox.directory.mkdir()
        (sandbox.home / "bin").mkdir()
        (sandbox.home / "bin/tidegate").symlink_to(program)
        yield sandbox
