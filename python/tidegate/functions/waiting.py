"""Submits a call when the futures among its arguments are done. A job cannot name the result of another run as its input."""

import atexit
import concurrent.futures
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from .._program import log
from .._system import call_after_fork
from ..errors import TidegateError, UsageError
from ..run import Run


class Submission(Future[Run]):
    """The run of a call, once it has one."""

    def __init__(self, name: str, run: Run | None = None) -> None:
        super().__init__()
        self.name = name
        self._pid = os.getpid()
        if run:
            self.set_result(run)

    def result(self, timeout: float | None = None) -> Run:
        if os.getpid() != self._pid and not self.done():
            raise UsageError(f"the parent process has yet to submit {self.name}; wait for its `run` before the fork")
        try:
            self.exception(timeout)
        except concurrent.futures.TimeoutError:
            raise concurrent.futures.TimeoutError(f"the call {self.name} still waits for its arguments") from None
        except KeyboardInterrupt:
            raise KeyboardInterrupt(f"the wait has ended; this program submits {self.name} when its arguments are there") from None
        return super().result()

    def later(self, futures: Iterable[Future[Any]], held: Run | None, submit: Callable[[], Run]) -> None:
        """`held` keeps the call's files in the cluster until then."""
        # Those of a parent process never become done here. To ask for their results works, or says why not.
        own = [future for future in futures if getattr(future, "_pid", self._pid) == self._pid]

        # `concurrent.futures.wait` would miss a future that is cancelled while no executor has it.
        ended = threading.Semaphore(0)
        for future in (self, *own):
            future.add_done_callback(lambda _: ended.release())

        def work() -> None:
            for _ in own:
                if not self.cancelled():
                    ended.acquire()
            if self.set_running_or_notify_cancel():
                try:
                    self.set_result(submit())
                except BaseException as error:
                    log.warning("the call %s is not submitted: %r", self.name, error)
                    self.set_exception(error)

        _open.add(self)
        self.add_done_callback(lambda _: self._remove(held) if held else _open.discard(self))
        threading.Thread(target=work, name="tidegate-submission", daemon=True).start()
        # Registered last, it runs before the server of `up` is stopped.
        atexit.unregister(_finish_all)
        atexit.register(_finish_all)

    def _remove(self, held: Run) -> None:
        try:
            if held.status()["state"] == "Queued":
                held.cancel()
            held.wait(check=False, progress=False)
            held.delete()
        except TidegateError as error:
            if not held._link.ended:
                log.warning("the held run %s is of no more use, and was not deleted: %s", held.name, error)
        finally:
            _open.discard(self)


_open: set[Submission] = set()
call_after_fork(_open.clear)


def _format_waiting() -> str:
    return ", ".join(sorted(submission.name for submission in list(_open) if not submission.done()))[:300]


def _finish_all() -> None:
    with suppress(KeyboardInterrupt):
        if not isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
            if names := _format_waiting():
                log.warning("the program ends when it has submitted the calls that wait for their arguments: %s", names)
            while _open:
                time.sleep(0.05)
    if names := _format_waiting():
        log.warning("the program ends by Ctrl-C, so these calls are not submitted: %s", names)
    for submission in list(_open):
        submission.cancel()
