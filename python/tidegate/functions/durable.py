"""Calls that are runs: they outlive the program that has submitted them."""

import concurrent.futures
import functools
import os
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import closing, contextmanager, suppress
from typing import IO, Any, Generic, NoReturn, TypeVar, overload

import httpx

from .._lending import lender
from .._modes import finish
from .._program import log
from .._system import call_after_fork
from ..client import Client
from ..errors import CallFailed, Refused, Unreachable, UsageError, WaitTimeout
from ..run import ENDED, Run
from . import children, modules
from .inside import building
from .jobs import CallOptions, check_options, new_name, prepare, start_command
from .node import ERROR_FILE, INDEX_ENTRY, RESULT_FILE, input_name
from .outcomes import failure, load_exception, load_result
from .pickling import Part, Request, name_of, pack_function
from .waiting import Submission
from .wire import whole

T = TypeVar("T")

#: Parts that are inputs of their own. A job has room for no more, so the smaller ones share a file.
OWN_INPUTS = 100
#: Threads that watch runs for `wait`, `as_completed` and callbacks.
WATCHERS = 8


def _build_inputs(requests: Sequence[Request]) -> dict[str, Part]:
    bodies = [request.seal() for request in requests]
    index = bytearray()
    at = len(requests) * INDEX_ENTRY.size
    for body in bodies:
        index += INDEX_ENTRY.pack(at, len(body))
        at += len(body)
    parts = sorted({part for request in requests for part in request.parts}, key=lambda part: (-len(part.data), part.digest))
    inputs = {"calls": Part.of(b"".join([index, *bodies]))} | {input_name(part.digest): part for part in parts[:OWN_INPUTS]}
    if parts[OWN_INPUTS:]:
        inputs["more_parts"] = modules.zipped({part.digest: part.data for part in parts[OWN_INPUTS:]})
    return inputs


def submit(function: object, options: CallOptions, calls: Iterable[tuple[Sequence[Any], Mapping[str, Any]]], is_map: bool) -> Any:
    """Stores the calls, and submits their run: now, or when the futures that they need are done. Returns a `Call` or `CallMap`."""
    if building.get():
        raise UsageError(f"in a pipeline, `{name_of(function)}(...)` adds a step; `remote`, `spawn` and `map` would run it now")
    check_options(options, *([] if is_map else ["max_concurrent"]))
    packed = pack_function(function)
    own = functools.cache(lambda needs: modules.snapshot(needs, options))
    if is_map and isinstance(body := packed.pickled[0], bytes):
        # Each call would have its own copy.
        packed.pickled = packed.add(body), packed.pickled[1]
    key = options.get("name")
    requests = [Request(own, function, packed, args, kwargs, key and f"{key} {at}") for at, (args, kwargs) in enumerate(calls)]
    client = options.get("client") or _default_client()
    name = options.get("name") or new_name(name_of(function))
    count = len(requests) if is_map else None
    held = None
    inherited: dict[str, Any] = {}
    if isinstance(client, children.ParentClient):
        inherited, options = client.for_child(options)

    def start() -> Run:
        job, given = prepare(client, options, start_command("call", name_of(function)), _build_inputs(requests))
        if held:
            if (details := held.details())["state"] != "Queued":
                raise CancelledError(f"the call {name} was cancelled with the run {held.name}")
            job |= {key: value for key, value in details["job"].items() if key in ("code", "environment")}
            given.pop("environment", None)
        try:
            return client.submit(inherited | job, **{**given, "name": name, "count": count})
        except Refused as error:
            if error.kind == "name-conflict":
                error.args = (f"{error}\nIn a call's job, `inputs.calls` holds the arguments, the function and your modules",)
            raise

    after: Any = options.get("after")
    futures = {future for request in requests for future in request.futures}
    futures |= {call._submission for call in (after if isinstance(after, list | tuple) else [after]) if isinstance(call, _Handle)}
    if all(future.done() and not future.cancelled() and not future.exception() for future in futures):
        submission = Submission(name, start())
    elif inherited:
        # The parent would wait for a held child for ever if this process were killed.
        submission = Submission(name)
        submission.later(futures, None, start)
    else:
        # This refuses wrong options at once, and stores `code` and the environment as they are now.
        job, given = prepare(client, options, "echo 'this run only keeps the files of a call that waits' >&2; exit 1", {})
        held_name = new_name(f"{name}-waits")
        # The program's advice to release it would mislead.
        log.addFilter(quiet := lambda record: f"release {held_name}" not in record.getMessage())
        try:
            held = client.submit(job, **{**given, "name": held_name, "count": count, "hold": True, "after": None})
        finally:
            log.removeFilter(quiet)
        submission = Submission(name)
        submission.later(futures, held, start)
    return CallMap(submission, len(requests)) if is_map else Call(submission)


_clients: dict[object, Client] = {}


def _default_client() -> Client:
    """Calls share a client, and so its connections."""
    chosen = *Client._started, *(item for item in os.environ.items() if item[0].startswith("TIDEGATE_"))
    return _clients.get(chosen) or _clients.setdefault(chosen, children.ParentClient() if children.is_in_run() else Client())


def _download(run: Run, file: str, element: int | None) -> IO[bytes]:
    for _ in range(5):
        path = f"/runs/{run.name}/outputs/default/outputs/{file}"
        response, _body = finish(run._link.send("GET", path, {"element": element}, read=False))
        copy = tempfile.SpooledTemporaryFile(1 << 20)
        with closing(response), suppress(httpx.TransportError):
            for chunk in response.iter_bytes():
                copy.write(chunk)
            copy.seek(0)
            return copy
    raise Unreachable(f"the download of the result of {run.name} breaks off again and again; the cluster keeps it, so ask again")


def _load_exception(run: Run, state: str, element: int | None = None) -> BaseException | None:
    """The exception of a call that has ended, or `None` if it has completed."""
    subject = f"the call {run.name}" if element is None else f"call {element} of {run.name}"
    if state == "Canceled" and (reason := lender.deadlocks.get(run.name)):
        return CallFailed(f"{subject} was given up: {reason}")
    if state == "Canceled":
        return CancelledError(f"{subject} was cancelled")
    if state != "Failed":
        return None
    try:
        return load_exception(whole(_download(run, ERROR_FILE, element)), run.name)
    except Refused as error:
        if error.status != 404:
            raise
    return failure(f"{subject} has failed", run, element)


def _fetch_result(run: Run, element: int | None = None) -> Any:
    return load_result(_download(run, RESULT_FILE, element), run.name)


@contextmanager
def _going_on(kind: str, run: Run) -> Iterator[None]:
    advice = f"`tidegate.{kind}.from_name({run.name!r})` finds it in any process, and its `cancel()` stops it"
    try:
        yield
    except KeyboardInterrupt:
        raise KeyboardInterrupt(f"the wait has ended, and run {run.name} goes on: {advice}") from None
    except WaitTimeout as error:
        children.note_poll(run)
        raise concurrent.futures.TimeoutError(str(error)) from None


def _find(name: str, client: Client | None, is_map: bool) -> tuple[Submission, int, str]:
    run = (client or _default_client()).run(name)
    details = run.details()
    if not {"runtime", "calls"} <= set(details["job"].get("inputs", ())):
        raise UsageError(f"run {name} is not the call of a function; `client.run({name!r})` is the handle of any run")
    if details["count"] > 1 and not is_map:
        raise UsageError(f"run {name} has {details['count']} calls; use `tidegate.CallMap.from_name`")
    return Submission(name, run), details["count"], details["state"]


class _Handle:
    def __init__(self, submission: Submission) -> None:
        super().__init__()
        self._submission = submission
        self.name = submission.name
        self._pid = os.getpid()

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{self!r} is not pickled; pass its `name` for `from_name`, or its results, such as `list(calls)` of a map")

    @property
    def run(self) -> Run:
        """It has the state and the logs, and says why it waits. There is none before the futures among the arguments are done."""
        return self._submission.result()

    @property
    def _has_run(self) -> bool:
        return self._submission.done() and not self._submission.cancelled() and not self._submission.exception()


class Call(_Handle, Future[T]):
    """The future of a call that is a run."""

    __module__ = "tidegate"

    def __init__(self, submission: Submission, state: str = "Queued") -> None:
        super().__init__(submission)
        # Both are wrapped in a tuple once they are known, since the exception and the result can be `None`.
        self._end: tuple[BaseException | None] | None = None
        self._value: tuple[T] | None = None
        self._settling = threading.Lock()
        submission.add_done_callback(lambda _: self._note_no_run())
        if not self._note(state):
            _watchers.add(self)

    @staticmethod
    def from_name(name: str, client: Client | None = None) -> "Call[Any]":
        """The call that any process has submitted. Its result is a pickle, so name only calls of people that you trust."""
        submission, _, state = _find(name, client, is_map=False)
        return Call(submission, state)

    def __repr__(self) -> str:
        return f"<tidegate.Call {self.name}>"

    def _note_no_run(self) -> None:
        if self._submission.done() and not self._has_run:
            error = CancelledError(f"the call {self.name} was cancelled") if self._submission.cancelled() else None
            self._end = (error or self._submission.exception(),)
            self._announce(self._end[0], self.cancelled())

    def _note(self, state: str) -> bool:
        """Whether the run has ended. The result stays in the cluster until it is asked for."""
        if state in ENDED and not self._end:
            self._end = (_load_exception(self.run, state),)
            self._announce(self._end[0], state == "Canceled" and self.cancelled())
        return state in ENDED

    def _announce(self, error: BaseException | None, is_cancelled: bool = False) -> None:
        if os.getpid() != self._pid or not self._settling.acquire(blocking=False):
            return
        if is_cancelled:
            super().cancel()
            self.set_running_or_notify_cancel()
        elif error is None:
            self.set_result(None)  # type: ignore[arg-type]
        else:
            self.set_exception(error)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        start_time = time.monotonic()
        try:
            self._submission.result(timeout)
        except BaseException:
            self._note_no_run()
            if not self._end:
                raise
        while not self._end:
            with _going_on("Call", self.run):
                left = timeout and max(round(timeout - time.monotonic() + start_time, 1), 0)
                self._note(self.run.wait(left, check=False)["state"])
        if isinstance(self._end[0], CancelledError):
            raise self._end[0]
        return self._end[0]

    def result(self, timeout: float | None = None) -> T:
        if (error := self.exception(timeout)) is not None:
            raise error
        with _going_on("Call", self.run):
            self._value = self._value or (_fetch_result(self.run),)
        return self._value[0]

    def _is_done(self) -> bool:
        return self._end is not None or super().done()

    def done(self) -> bool:
        if self._has_run and not self._is_done():
            children.note_poll(self.run)
        return self._is_done()

    def _is_awaited(self) -> bool:
        """Whether `wait`, `as_completed`, asyncio or a later call waits for it."""
        return bool(self._waiters or self._done_callbacks)  # type: ignore[attr-defined]

    def running(self) -> bool:
        return not self.done() and self._has_run and self.run.status()["elements"]["running"] > 0

    def cancel(self) -> bool:
        """Stops the run, also while it runs, and returns when its processes are gone. False if it had ended otherwise."""
        if not self._submission.cancel():
            self._submission.exception()
        self._note_no_run()
        if not self._end and not self._note(self.run.status()["state"]):
            self.run.cancel()
            self._note(self.run.wait(check=False)["state"])
        return self.cancelled()

    def cancelled(self) -> bool:
        return self._end is not None and isinstance(self._end[0], CancelledError)

    def stdout(self) -> str:
        """What the latest attempt has printed so far."""
        return self.run.logs("stdout") if self._has_run else ""

    def stderr(self) -> str:
        """As `stdout`, for standard error."""
        return self.run.logs("stderr") if self._has_run else ""

    def watch(self) -> T:
        """Prints what the call prints as it comes, and returns its result."""
        with _going_on("Call", self.run), self.run._going_on():
            last_reasons = ""
            # A call that is queued prints nothing, so say why it waits.
            query = {"until": "changed", "state": "Queued", "timeout_s": 5}
            while finish(self.run._link.request_json("GET", f"/runs/{self.name}/wait", query, held=5))["state"] == "Queued":
                if (reasons := "; ".join(reason["text"] for reason in self.run.explain()["reasons"])) not in ("", last_reasons):
                    log.warning("the call %s is queued: %s", self.name, reasons)
                    last_reasons = reasons
            self.run.watch(check=False)
        return self.result()


class _Watchers:
    """Threads that poll the runs of unfinished calls in turn."""

    def __init__(self) -> None:
        self._calls: deque[Call[Any]] = deque()
        self._lock = threading.Lock()
        self._count = 0

    def add(self, call: Call[Any]) -> None:
        with self._lock:
            self._calls.append(call)
            if self._count < WATCHERS:
                threading.Thread(target=self._watch, name="tidegate-watcher", daemon=True).start()
                self._count += 1

    def _watch(self) -> None:
        while True:
            with self._lock:
                if not self._calls:
                    self._count -= 1
                    return
                call = self._calls.popleft()
                others = len(self._calls)
            try:
                if call._has_run and not call._end:
                    if call._is_awaited():
                        children.note_poll(call.run)
                    # Among many calls, one that is slow must not hide those that have ended.
                    query = {"timeout_s": 0 if others else 1}
                    link = call.run._link
                    call._note(finish(link.request_json("GET", f"/runs/{call.name}/wait", query, held=1, retry_for=0))["state"])
            except Unreachable as error:
                # Otherwise a later look decides, however long the cluster is away.
                if call.run._link.ended:
                    call._announce(error)
            except Exception as error:
                call._announce(error)
            if not call._is_done():
                time.sleep(0.1 if call._has_run else 0.1 / (others + 1))
                self._calls.append(call)


_watchers = _Watchers()
call_after_fork(lambda: _Watchers.__init__(_watchers))


class CallMap(_Handle, Generic[T]):
    """The calls of a `map`, which are the elements of one run. Iterating, indexing or slicing gives their results."""

    __module__ = "tidegate"

    def __init__(self, submission: Submission, count: int) -> None:
        super().__init__(submission)
        self._count = count
        self.return_exceptions = False
        self.order_outputs = True

    @staticmethod
    def from_name(name: str, client: Client | None = None, *, return_exceptions: bool = False) -> "CallMap[Any]":
        """The calls that any process has submitted."""
        calls: CallMap[Any] = CallMap(*_find(name, client, is_map=True)[:2])
        calls.return_exceptions = return_exceptions
        return calls

    def __repr__(self) -> str:
        return f"<tidegate.CallMap {self.name} of {self._count} calls>"

    def __len__(self) -> int:
        return self._count

    def _iterate_ended(self, wanted: range, in_order: bool) -> Iterator[tuple[int, str]]:
        """Elements and their states, as they end."""
        first = wanted.start
        given = set[int]()
        seen = None
        pause = 0.01
        while first < wanted.stop:
            counts = self.run.status()["elements"]
            cursor: int | str | None = first if counts != seen else None
            seen = counts
            pause = 0.01 if cursor is not None else min(pause * 1.5, 1)
            while cursor is not None and first < wanted.stop:
                page = finish(self.run._request("GET", "/elements", cursor=cursor, limit=min(wanted.stop - int(cursor), 1000)))
                for item in page["items"]:
                    if item["state"] in ENDED and item["element"] not in given and (item["element"] == first or not in_order):
                        given.add(item["element"])
                        yield item["element"], item["state"]
                    while first in given:
                        first += 1
                has_all = len(given) >= counts["completed"] + counts["failed"] + counts["canceled"]
                cursor = None if has_all or (in_order and first <= item["element"]) else page.get("next_cursor")
            if first < wanted.stop:
                children.note_poll(self.run)
                time.sleep(pause)

    def _iterate_results(self, wanted: range, in_order: bool) -> Iterator[Any]:
        with _going_on("CallMap", self.run):
            for element, state in self._iterate_ended(wanted, in_order):
                error = _load_exception(self.run, state, element)
                if error is not None and not self.return_exceptions:
                    raise error
                yield _fetch_result(self.run, element) if error is None else error

    def __iter__(self) -> Iterator[T]:
        return self._iterate_results(range(self._count), self.order_outputs)

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        """Waits for these calls, whatever has become of the others."""
        if isinstance(index, slice):
            return [self[element] for element in range(self._count)[index]]
        element = range(self._count)[index]
        result: T = next(self._iterate_results(range(element, element + 1), True))
        return result

    def retry(self) -> int:
        """Queues the calls again that have failed or were cancelled, and only them. Returns their number."""
        return self.run.retry()["elements"]

    def cancel(self) -> None:
        """Stops the calls that have not ended, and returns when their processes are gone."""
        if self._submission.cancel() or self._submission.exception():
            return
        if self.run.status()["state"] not in ENDED:
            self.run.cancel()
            self.run.wait(check=False)
