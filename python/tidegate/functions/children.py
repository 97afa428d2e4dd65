"""Makes the calls of a run its children, and lends them the run's place while it waits for them."""

import functools
import os
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast

from .._program import log
from ..client import Client
from ..errors import Refused, TidegateError
from ..run import Run
from . import modules
from .inside import Here
from .jobs import CallOptions

#: Seconds between two offers of a loan. The server forgets a wait after three.
SHORTEST_PAUSE = 0.2
LONGEST_PAUSE = 1.0

DEADLOCK = (
    "it needs nodes or quota that are held by runs which wait for their calls, so it could never start; "
    "give it the `pool` of its caller, or raise the quota or `max_instances` of its pool"
)


def is_in_run() -> bool:
    """Whether calls are children of a run. A program can name another cluster or user instead."""
    is_named = Client._started or any(os.environ.get(f"TIDEGATE_{name}") for name in ("SERVER", "TOKEN", "CONTEXT"))
    return "TIDEGATE_RUN_TOKEN" in os.environ and (Here.is_node or not is_named)


class ParentClient(Client):
    """The client of the run in which this process executes. It has that run's token."""

    def __init__(self) -> None:
        super().__init__(os.environ["TIDEGATE_RUN_API"], token=os.environ["TIDEGATE_RUN_TOKEN"])
        self.name = os.environ["TIDEGATE_RUN"]
        #: The children that were cancelled to end a deadlock.
        self.deadlocked: set[str] = set()
        self._forget_waits()
        os.register_at_fork(after_in_child=self._forget_waits)

    def _forget_waits(self) -> None:
        self._lock = threading.Lock()
        self._blocked_threads = 0
        self._was_polled = False
        self._is_lending = False

    def run(self, name: str) -> Run:
        return ChildRun(self, name)

    @functools.cached_property
    def _job(self) -> dict[str, Any]:
        return dict(self.run(self.name).details()["job"])

    def for_child(self, options: CallOptions) -> tuple[dict[str, Any], CallOptions]:
        """The keys that a call's job gets from this run, and its options with the paths of this node."""
        given: dict[str, Any] = dict(options)
        environment = options.get("environment")
        code = options.get("code")
        if environment and (copy := modules.copy_of_environment(environment)):
            given["environment"] = copy
        elif environment and modules.is_environment_path(environment) and not os.path.exists(environment):
            _warn_of_missing("environment", os.fspath(given.pop("environment")))
        if code and not os.path.isdir(code):
            _warn_of_missing("code", os.fspath(given.pop("code")))
        elif code and "code" in self._job and os.path.samefile(code, "."):
            # The working directory has the logs and outputs of this run by now.
            del given["code"]
        keys: dict[str, Any] = {key: self._job[key] for key in ("code", "environment") if key in self._job and not given.get(key)}
        # A child has other inputs and outputs, so only references to secrets keep their meaning.
        variables = self._job.get("environment_variables", {}).items()
        keys["environment_variables"] = {name: value for name, value in variables if not re.search(r"\$\{\{(?! *secrets)", value)}
        return {**keys, "parent_job_name": self.name}, cast(CallOptions, given)

    def note_poll(self) -> None:
        """Counts as a wait until the next offer."""
        with self._lock:
            self._was_polled = True
            self._start_lending()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        with self._lock:
            self._start_lending()
            self._blocked_threads += 1
        try:
            yield
        finally:
            with self._lock:
                self._blocked_threads -= 1

    def _start_lending(self) -> None:
        if not self._is_lending:
            threading.Thread(target=self._lend, name="tidegate-lender", daemon=True).start()
            self._is_lending = True

    def _lend(self) -> None:
        pause = SHORTEST_PAUSE
        while True:
            time.sleep(pause)
            with self._lock:
                self._is_lending = self._was_polled or self._blocked_threads > 0
                self._was_polled = False
                if not self._is_lending:
                    return
            pause = SHORTEST_PAUSE if self._offer() else min(pause * 1.2, LONGEST_PAUSE)

    def _offer(self) -> bool:
        """Whether a child has started."""
        try:
            response = self.request("POST", f"/runs/{self.name}/lend")
            for child in response["deadlocked"]:
                log.warning("the call %s is cancelled: %s", child, DEADLOCK)
                self.deadlocked.add(child)
                self.run(child).cancel()
        except TidegateError as error:
            # A wait reports by itself that the cluster is unreachable.
            if isinstance(error, Refused):
                _warn_once(f"this run cannot lend its place to its calls, so the pool needs room for both: {error}")
            return False
        return bool(response["started"])


class ChildRun(Run):
    """A run for which the parent lends its place whenever it waits."""

    def __init__(self, parent: ParentClient, name: str) -> None:
        super().__init__(parent._mode, parent._link, name)
        self.parent = parent

    @contextmanager
    def _going_on(self) -> Iterator[None]:
        with self.parent.waiting(), super()._going_on():
            yield


def note_poll(run: Run) -> None:
    if isinstance(run, ChildRun):
        run.parent.note_poll()


def is_deadlocked(run: Run) -> bool:
    return isinstance(run, ChildRun) and run.name in run.parent.deadlocked


@functools.cache
def _warn_once(message: str) -> None:
    log.warning("%s", message)


def _warn_of_missing(option: str, path: str) -> None:
    _warn_once(f"{option}={path!r} is not on this node, so the call gets the {option} of its caller; add it to the caller's `code`")
