"""A server that lasts as long as this program."""

import atexit
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from ._program import program
from .client import Client
from .errors import UsageError


class LocalServer(Client):
    """A client with its own server; `up` makes it."""

    def __init__(self, data: str | os.PathLike[str] | None, config: str | os.PathLike[str] | None, controllers: int | None) -> None:
        executable, scratch = program(), Path(tempfile.mkdtemp(prefix="tidegate-"))
        #: The server's data folder.
        self.data = scratch / "data" if data is None else Path(data).absolute()
        given = {"data": self.data, "config": config, "controllers": controllers, "http": "127.0.0.1:0", "on-sigterm": "stop"}
        command = [
            executable,
            "up",
            "--output=json",
            "--no-context",
            *(f"--{key}={value}" for key, value in given.items() if value),
        ]
        guard = [sys.executable, "-I", "-S", str(Path(__file__).with_name("_guard.py")), str(os.getpid()), str(scratch)]
        # `python` in a run is this interpreter with its packages, also if its environment was not activated.
        path = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
        #: What the server prints. The file is removed at `stop`.
        self.log = scratch / "server.log"
        self._owner, self._address = os.getpid(), ("", "")
        with self.log.open("ab") as written, self.log.open(errors="replace") as said:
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
                    raise UsageError(f"the server has not started:\n{said.read().strip()}")
                #: The URLs of the controllers.
                self.servers: list[str] = json.loads(line)["servers"]
                self._address = ",".join(self.servers), (self.data / "token").read_text().strip()
            except BaseException:
                self._stop_server()
                raise
        super().__init__(self._address[0], token=self._address[1], workspace="default")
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
            self._link.ended = "the server of `tidegate.up()` was stopped; call `tidegate.up()` again"
            self.close()
            self._stop_server()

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
