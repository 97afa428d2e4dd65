"""A server that lasts as long as this program."""

import atexit
import json
import os
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from ._modes import finish
from ._program import log, program, reword_for_keywords
from ._system import FOREIGN_SYSTEM
from .client import Client
from .errors import TidegateError, UsageError


class LocalServer(Client):
    """A client with its own server; `up` makes it."""

    def __init__(self, data: str | os.PathLike[str] | None, config: str | os.PathLike[str] | None, controllers: int | None) -> None:
        if not isinstance(config, str | os.PathLike | None):
            raise TypeError(f"`config` is the path of a TOML file, not a {type(config).__name__}")
        if data is not None and Path(data).resolve() == Path.cwd():
            raise UsageError(
                "`data` is the current directory, which `submit` would upload with the server's token; name a folder in it"
            )
        if FOREIGN_SYSTEM:
            raise UsageError(
                f"`up` starts a server, which needs the full program on Linux, and this is {FOREIGN_SYSTEM}; "
                "to use a cluster, run `tidegate login URL`, and call `tidegate.Client()`"
            )
        self._is_kept = data is not None
        executable = program()
        scratch = Path(tempfile.mkdtemp(prefix="tidegate-"))
        #: The server's data folder.
        self.data = scratch / "data" if data is None else Path(data).absolute()
        given = {"data": self.data, "config": config, "controllers": controllers, "http": "127.0.0.1:0", "on-sigterm": "stop"}
        command = [
            executable,
            "up",
            "--output=json",
            "--no-context",
            *(f"--{key}={value}" for key, value in given.items() if value is not None),
        ]
        guard = [sys.executable, "-I", "-S", str(Path(__file__).with_name("_guard.py")), str(os.getpid()), str(scratch)]
        # `python` in a run is this interpreter with its packages, also if its environment was not activated.
        path = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
        #: What the server prints. The file is removed at `stop`.
        self.log = scratch / "server.log"
        self._owner = os.getpid()
        self._address = ("", "")
        with self.log.open("ab") as written, self.log.open(errors="replace") as log_file:
            # In its own session, Ctrl-C in the terminal or notebook does not reach the server.
            self._guard = subprocess.Popen(
                guard + command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=written,
                env={**os.environ, "PATH": path},
                start_new_session=True,
            )
            assert self._guard.stdout
            try:
                with self._guard.stdout as announced:
                    line = announced.readline()
                if not line:
                    raise UsageError(f"the server has not started:\n{reword_for_keywords(log_file.read().strip())}")
                #: The URLs of the controllers.
                self.servers: list[str] = json.loads(line)["servers"]
                if self.servers[0].startswith("https:"):
                    raise UsageError("`up` serves only this machine, by HTTP; remove HTTPS from `config`, or run `tidegate up`")
                self._address = ",".join(self.servers), (self.data / "token").read_text().strip()
            except BaseException:
                self._stop_server()
                raise
        super().__init__(self._address[0], token=self._address[1], workspace="default")
        self._places = {(server, self._address[1]) for server in self.servers}
        # A later server with the same data may get the same port.
        self._link.stopped.difference_update(self._places)
        if self._started:
            log.warning(
                "this program has a server already, which keeps its runs and shares this machine with the new one; "
                "`tidegate.Client()` uses the newest, so call it in place of another `tidegate.up()`"
            )
        self._started.append(self._address)
        atexit.register(self.stop)

    def _stop_server(self) -> None:
        self._guard.terminate()
        self._guard.wait()

    def stop(self) -> None:
        """Stops the server and its runs, and waits for that. In a forked child it does nothing."""
        if os.getpid() == self._owner and self._address in self._started:
            self._started.remove(self._address)
            atexit.unregister(self.stop)
            try:
                self._warn_of_open_runs()
            finally:
                self._link.stopped.update(self._places)
                self.close()
                self._stop_server()

    def _warn_of_open_runs(self) -> None:
        # A server that has ended already has no runs to stop.
        with suppress(TidegateError):
            if count := finish(self._link.request_json("GET", "/status", retry_for=0))["open_runs"]:
                fate = "the next `up` with this `data` starts such runs again"
                if not self._is_kept:
                    fate = "all its runs are deleted. `up(data=...)` keeps runs, and those of the command `tidegate up` outlive a program"
                log.warning("the server of `tidegate.up()` stops with %d unfinished run%s; %s", count, "s" * (count > 1), fate)

    def __exit__(self, *_: object) -> None:
        self.stop()


def up(
    data: str | os.PathLike[str] | None = None, *, config: str | os.PathLike[str] | None = None, controllers: int | None = None
) -> LocalServer:
    """Starts a server on a free port of this machine, and returns its client. Later clients of this program use it by default.

    The server and its runs end with this program, with the `with` block, or at `stop()`. Runs and outputs are then deleted, unless
    `data` names a folder for them. `config` and `controllers` are the options of `tidegate up`.
    """
    return LocalServer(data, config, controllers)
