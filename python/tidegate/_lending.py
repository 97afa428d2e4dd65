"""Lends the place of the run in which this process executes, while the process waits for runs below it."""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from ._link import Link, segment
from ._modes import Blocking, finish
from ._program import log
from ._system import call_after_fork
from .errors import Refused, TidegateError

#: Seconds between two offers of a loan. The server forgets a wait after three.
SHORTEST_PAUSE = 0.2
LONGEST_PAUSE = 1.0

_DEADLOCK = (
    "what it needs is held by runs which wait for their children, so it could never start; "
    "give it the `pool` of its caller, or raise the limit"
)


class Wait(NamedTuple):
    run: str
    #: A wait with a time limit ends by itself, so nothing is cancelled for it.
    is_endless: bool = True
    #: The run is a call of this one. Its program may wait for any of its other calls as well.
    is_call: bool = False


class _Lender:
    """There is one in each process."""

    def __init__(self) -> None:
        #: Why children were cancelled, by the names of the runs that were waited for.
        self.deadlocks: dict[str, str] = {}
        self._link: Link | None = None
        self._has_warned = False
        self._forget_waits()
        call_after_fork(self._forget_waits)

    def _forget_waits(self) -> None:
        self._lock = threading.Lock()
        self._waits: list[Wait] = []
        self._polled = set[Wait]()
        self._is_lending = False

    def note_poll(self, wait: Wait) -> None:
        """Counts as a wait until the next offer."""
        with self._lock:
            self._polled.add(wait)
            self._start()

    @contextmanager
    def waiting(self, wait: Wait) -> Iterator[None]:
        if not all(f"TIDEGATE_RUN{name}" in os.environ for name in ("", "_API", "_TOKEN")):
            yield
            return
        with self._lock:
            self._start()
            (waits := self._waits).append(wait)
        try:
            yield
        finally:
            with self._lock:
                waits.remove(wait)
                # A loop of short waits is a long one.
                if not wait.is_endless:
                    self._polled.add(wait)

    def _start(self) -> None:
        if not self._is_lending:
            threading.Thread(target=self._lend, name="tidegate-lender", daemon=True).start()
            self._is_lending = True

    def _lend(self) -> None:
        pause = SHORTEST_PAUSE
        children: dict[str, str | None] = {}
        while True:
            time.sleep(pause)
            with self._lock:
                waits = {*self._waits, *self._polled}
                self._polled.clear()
                self._is_lending = bool(waits)
                if not waits:
                    return
            has_started = False
            try:
                children |= {
                    wait.run: self._find_child(wait.run) for wait in waits if not wait.is_call and wait.run not in children
                }
                has_started = self._offer({wait: child for wait in waits if (child := children.get(wait.run, wait.run))})
            except TidegateError as error:
                # A wait reports by itself that the cluster is unreachable.
                if isinstance(error, Refused) and not self._has_warned:
                    log.warning("this run cannot lend its place to its children, so the pool needs room for both: %s", error)
                    self._has_warned = True
            pause = SHORTEST_PAUSE if has_started else min(pause * 1.2, LONGEST_PAUSE)

    def _request(self, method: str, run: str, route: str = "", **query: object) -> Any:
        # Only the token of the run can lend, whichever login waits.
        self._link = self._link or Link(
            Blocking(), os.environ["TIDEGATE_RUN_API"], os.environ["TIDEGATE_RUN_TOKEN"], None, None, 60
        )
        return finish(self._link.request_json(method, f"/runs/{segment(run)}{route}", query))

    def _find_child(self, run: str) -> str | None:
        """The child of this process's run that is the given run, or is above it."""
        try:
            while (parent := self._request("GET", run).get("parent")) and parent != os.environ["TIDEGATE_RUN"]:
                run = parent
        except Refused:
            # It is in another workspace or cluster.
            return None
        return run if parent else None

    def _offer(self, children: dict[Wait, str]) -> bool:
        """Whether something has started."""
        if not children:
            return False
        response = self._request("POST", os.environ["TIDEGATE_RUN"], "/lend")
        for child in response["deadlocked"]:
            awaited = {wait.run for wait in children if children[wait] == child and wait.is_endless}
            if awaited or any(wait.is_call for wait in children):
                reasons = [reason["text"] for reason in self._request("GET", child, "/explain")["reasons"]]
                reason = _DEADLOCK + (f" ({'; '.join(reasons)})" if reasons else "")
                log.warning("run %s is cancelled: %s", child, reason)
                self.deadlocks |= dict.fromkeys({child, *awaited}, reason)
                self._request("POST", child, "/cancel")
        return bool(response["started"])


lender = _Lender()
