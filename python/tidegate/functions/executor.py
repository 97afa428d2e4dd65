"""A `concurrent.futures.Executor` whose interpreters are runs."""

import atexit
import concurrent.futures
import functools
import itertools
import os
import secrets
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from hashlib import sha256
from typing import Any, ParamSpec, TypeVar

from typing_extensions import Unpack

from .._modes import finish
from .._program import log
from ..client import Client
from ..errors import CallFailed, Refused, Unreachable, UsageError
from ..run import Run
from ..types import NeedView, PoolView
from .follower import Follower, Initializer
from .inside import NodeExecutor, reusable
from .interpreter import Interpreter
from .jobs import CallOptions, check_options, new_name, prepare, start_command
from .pickling import Packed, Part, Request, pack_function

P = ParamSpec("P")
T = TypeVar("T")

#: The most interpreters of an executor that names no number.
MOST_WORKERS = 128
#: Characters that a future keeps of each output.
KEPT_OUTPUT = 1 << 20
#: Seconds after which the user is told why no interpreter runs.
QUIET_SECONDS = 3
#: Without `idle_timeout`: seconds without a call after which an interpreter ends, and the same while other runs wait for its pool.
IDLE_SECONDS = 300
GIVE_WAY_SECONDS = 3


class CallFuture(Future[T]):
    """The future of an executor's call."""

    #: The name of the run that has the call, once one has.
    run: str | None = None
    _request = b""
    _output = ("", "")
    _is_unwanted = False

    def __init__(self, name: str, number: int, pid: int) -> None:
        super().__init__()
        self.name = name
        self._number = number
        self._pid = pid
        self._parts: list[Part] = []

    def result(self, timeout: float | None = None) -> T:
        self._await(timeout)
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        return self._await(timeout)

    def _await(self, timeout: float | None) -> BaseException | None:
        if os.getpid() != self._pid and self._state in ("PENDING", "RUNNING"):
            raise UsageError(f"the result of {self.name} goes to the process that has submitted it; wait for it before the fork")
        try:
            return super().exception(timeout)
        except KeyboardInterrupt:
            advice = "`result()` waits again, and `executor.terminate_workers()` stops it, as leaving `with` by Ctrl-C does"
            raise KeyboardInterrupt(f"the wait has ended, and the call of {self.name} goes on: {advice}") from None

    def stdout(self) -> str:
        """What the call has printed so far, up to its last million characters."""
        return self._output[0]

    def stderr(self) -> str:
        """As `stdout`, for standard error."""
        return self._output[1]

    def _note_output(self, is_error: bool, text: str) -> None:
        out, error = self._output
        self._output = (out, (error + text)[-KEPT_OUTPUT:]) if is_error else ((out + text)[-KEPT_OUTPUT:], error)

    def _abandon(self) -> None:
        """Cancels it now, or when an interpreter gives it back."""
        self._is_unwanted = True
        self.cancel()

    def _begin(self) -> bool:
        """False if it was cancelled."""
        return self.running() or self.set_running_or_notify_cancel()


def _fail(calls: Iterable[CallFuture[Any]], error: BaseException | None) -> None:
    for call in calls:
        if call._begin():
            call.set_exception(error)


def _count_fitting_runs(pool: PoolView, need: NeedView) -> int:
    """How many runs with this need the pool can hold."""
    sizes: list[Any] = pool.get("machine_sizes") or [{**pool, "count": pool["max_instances"]}]
    amounts = {key: amount for key, amount in dict[str, Any](need).items() if key in ("vcpu", "memory_mib", "gpus") and amount}
    return sum(size["count"] * min((int(size[key] / amount) for key, amount in amounts.items()), default=1) for size in sizes)


def check_executor_options(options: Mapping[str, object]) -> None:
    own = "max_workers", "initializer", "initargs", "max_tasks_per_child", "idle_timeout", "echo"
    check_options(options, "max_concurrent", "from_checkpoint", own=own)


class Executor(concurrent.futures.Executor):
    """Executes calls in interpreters on the nodes of a pool. Each interpreter is a run, and takes one call at a time.

    Interpreters start when calls wait, up to `max_workers`: by default as many as the pool can hold, at most 128. One that has
    had no call for `idle_timeout` seconds ends: by default 300, or 3 if other runs wait for the pool. With `echo`, what calls
    print is printed here. Each executes `initializer(*initargs)` before its first call, and ends after `max_tasks_per_child`
    calls. The options say what each interpreter needs.
    """

    # Pickled by this name, which on a node is that of `NodeExecutor`.
    __module__ = "tidegate"

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        max_tasks_per_child: int | None = None,
        idle_timeout: float | None = None,
        echo: bool = True,
        **options: Unpack[CallOptions],
    ) -> None:
        check_executor_options(options)
        for name, number in ("max_workers", max_workers), ("max_tasks_per_child", max_tasks_per_child):
            if number is not None and number <= 0:
                raise ValueError(f"{name} must be greater than 0")
        self._max_calls = max_tasks_per_child or sys.maxsize
        self._client = options.get("client") or Client()
        self._options: CallOptions = reusable(options)
        self._idle_timeout = IDLE_SECONDS if idle_timeout is None else idle_timeout
        self._echo = echo
        self._pid = os.getpid()
        self._initializer = initializer, tuple(initargs)
        self._initial_call = Initializer(initializer, self._initializer[1]) if initializer else None
        # The job has only the digest, so that those who can read or enter the run cannot send it calls.
        self._key = secrets.token_bytes(32)
        self._name = new_name(options.get("name") or "executor")
        self._pinned_job = dict[str, Any]()
        self._pool = ""
        self._gives_way = idle_timeout is None
        self._looked_at = 0.0
        self._run_numbers = itertools.count(1)
        self._call_numbers = itertools.count(1)
        self._lock = threading.RLock()
        self._first_lock = threading.Lock()
        self._queue: deque[CallFuture[Any]] = deque()
        self._unfinished: set[CallFuture[Any]] = set()
        #: The interpreters that take calls.
        self._interpreters: list[Interpreter] = []
        #: Those of them that have room for a call, and sleep until one is queued.
        self._hungry: set[Interpreter] = set()
        #: All interpreters whose runs may not have ended.
        self._threads: list[Interpreter] = []
        self._lost = 0
        self._is_closed = False
        self._last_reasons = ""
        self._reported_at = time.monotonic()
        #: The most interpreters at a time; `None` until the first call has shown the pool.
        self.max_workers = max_workers
        # The server refuses here what no node can ever meet.
        job, given = self._build_job()
        self._client.dry_run(job, **given)
        self._follower = Follower(self._options)
        # Registered last, it runs before the server of `up` is stopped.
        atexit.unregister(_finish_all)
        atexit.register(_finish_all)

    def __reduce__(self) -> tuple[Any, ...]:
        return NodeExecutor, (None, *self._initializer)

    def _build_job(self) -> tuple[dict[str, Any], Any]:
        job, given = prepare(self._client, self._options, start_command("serve", sha256(self._key).hexdigest()), {})
        # An interpreter waits for calls, so its silence is not a stall.
        job["properties"] = {"tidegate.purpose": "interactive"}
        return job, {**given, "name": f"{self._name}-0"}

    def _start(self) -> int:
        """Submits the first interpreter, whose upload and environment all share. Returns `max_workers`."""
        with self._first_lock:
            if not self._pinned_job:
                job, given = self._build_job()
                run = self._client.submit(job, **given)
                details = run.details()
                fitting = _count_fitting_runs(self._client.request("GET", f"/pools/{details['pool']}"), details["need"])
                self.max_workers = self.max_workers or min(max(fitting, 1), MOST_WORKERS)
                self._pool = details["pool"]
                self._pinned_job = dict(details["job"])
                self._reported_at = time.monotonic()
                self._add_interpreter(run)
        return self.max_workers or 1

    def _submit_run(self) -> Run:
        name = f"{self._name}-{next(self._run_numbers)}"
        self._client.request("POST", "/runs", {"name": name, "job": {**self._pinned_job, "name": name}})
        return self._client.run(name)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> CallFuture[T]:
        """Queues a call, with the values that function and arguments have now. A future among the arguments becomes its result."""
        return self._submit(self._follower.take_snapshot, fn, self._pack(fn), args, kwargs)

    def _pack(self, fn: object) -> Packed:
        if not self._initial_call:
            return pack_function(fn)
        packed = pack_function(fn, along=self._initial_call.definitions)
        packed.needs |= self._initial_call.needs
        return packed

    def _submit(
        self,
        take_snapshot: Callable[[frozenset[str]], list[Part]],
        fn: object,
        packed: Packed,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        is_late: bool = False,
    ) -> CallFuture[Any]:
        if os.getpid() != self._pid:
            raise UsageError("an executor belongs to the process that has made it; make another one after the fork")
        request = Request(take_snapshot, fn, packed, args, kwargs)
        if is_late and request.shares_objects:
            # The caller's code has executed since the function was packed, and may have changed the shared objects.
            discarded = request
            request = Request(take_snapshot, fn, self._pack(fn), args, kwargs)
            request.take_seeds(discarded)
        if self._initial_call:
            request.add_initializer(self._initial_call.list_parts(self._follower))
        if not self._pinned_job and not self._is_closed:
            self._start()
        call: CallFuture[Any] = CallFuture(request.name, next(self._call_numbers), self._pid)
        with self._lock:
            if self._is_closed:
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._unfinished.add(call)
            _active.add(self)
        call.add_done_callback(self._on_finished)
        self._release(call, request)
        return call

    def _release(self, call: CallFuture[Any], request: Request) -> None:
        """Queues a call once the futures among its arguments are done."""
        for future in request.futures:
            if not future.done():
                return future.add_done_callback(lambda _: _run_flat(lambda: self._release(call, request)))
        try:
            call._request = request.seal()
            call._parts = request.parts
        except (Exception, concurrent.futures.CancelledError) as error:
            return _fail([call], error)
        with self._lock:
            self._queue.append(call)
            self._find_takers()

    def _on_finished(self, call: Any) -> None:
        with self._lock:
            self._unfinished.discard(call)
            if not call.cancelled():
                call._request = b""
                call._parts = []
            if self._is_closed and not self._unfinished:
                self._wake_all()

    def _wake_all(self) -> None:
        for interpreter in self._interpreters:
            interpreter.wake()

    def _add_interpreter(self, run: Run | None = None) -> None:
        with self._lock:
            interpreter = Interpreter(self, run)
            interpreter.start()
            self._interpreters.append(interpreter)
            self._threads = [*filter(Interpreter.is_alive, self._threads), interpreter]
            _active.add(self)

    def _find_takers(self) -> None:
        if self._hungry:
            interpreter = min(self._hungry, key=lambda hungry: len(hungry.calls))
            self._hungry.remove(interpreter)
            interpreter.wake()
        while len(self._interpreters) + self._lost < (self.max_workers or 1):
            if len(self._queue) <= sum(not interpreter.calls for interpreter in self._interpreters):
                break
            try:
                self._add_interpreter()
            except RuntimeError as error:
                # Python 3.12 starts no thread while the program ends. The interpreters that are there take the calls.
                if not self._interpreters:
                    log.warning("calls of %s fail: %s; use `with`, or call `shutdown()`", self._name, error)
                    failed = self._queue
                    self._queue = deque()
                    _fail(failed, error)
                break

    def _take(self, interpreter: Interpreter, capacity: int) -> list[CallFuture[Any]]:
        taken: list[CallFuture[Any]] = []
        capacity = min(capacity, self._max_calls - interpreter.reply_count - len(interpreter.calls))
        with self._lock:
            self._hungry.discard(interpreter)
            while self._queue and len(taken) < capacity and not interpreter.has_left:
                if (call := self._queue.popleft())._begin():
                    taken.append(interpreter.calls.setdefault(call._number, call))
            if self._queue:
                self._find_takers()
            elif len(taken) < capacity and not interpreter.has_left:
                self._hungry.add(interpreter)
        return taken

    def _give_back(self, calls: list[CallFuture[Any]]) -> None:
        with self._lock:
            if calls:
                self._queue.extendleft(reversed(calls))
                self._hungry.clear()
                self._wake_all()
                self._find_takers()

    def _take_back(self, call: CallFuture[Any]) -> None:
        """Queues a call that an interpreter has taken ahead, but not begun. It can be cancelled again."""
        with call._condition:
            call._state = "PENDING"
            call.run = None
        if call._is_unwanted and call.cancel():
            call._begin()
        else:
            self._give_back([call])

    def _dismisses(self, interpreter: Interpreter) -> bool:
        """Whether an interpreter is to end. From then on it gets no call."""
        with self._lock:
            if self._queue:
                interpreter.used_at = time.monotonic()
            is_idle = not interpreter.calls and time.monotonic() - interpreter.used_at > self._idle_timeout
            if (
                (is_idle and not self._queue)
                or (self._is_closed and not self._unfinished)
                or interpreter.reply_count >= self._max_calls
            ):
                self._remove(interpreter, None)
            return interpreter.has_left

    def _remove(self, interpreter: Interpreter, problem: BaseException | None) -> None:
        """After a problem no other interpreter takes its place. When the last one has had one, the calls that wait get it."""
        failed: list[CallFuture[Any]] = []
        with self._lock:
            if interpreter.has_left:
                return
            interpreter.has_left = True
            self._interpreters.remove(interpreter)
            self._hungry.discard(interpreter)
            if problem is not None:
                self._lost += 1
            if not self._interpreters:
                self._lost = 0
                self._reported_at = time.monotonic()
                if problem:
                    failed = list(self._queue)
                    self._queue = deque()
            elif isinstance(problem, CallFailed | Refused) and any(other.is_attached for other in self._interpreters):
                log.warning("the executor continues with one interpreter less: %s", problem)
            if self._queue:
                self._find_takers()
        _fail(failed, problem)

    def _give_way(self, idle_for: float = 0) -> None:
        """Ends the interpreters that are idle. Later calls get new ones."""
        with self._lock:
            for interpreter in self._interpreters:
                if not interpreter.calls and time.monotonic() - interpreter.used_at >= idle_for:
                    interpreter.used_at = float("-inf")
                    interpreter.wake()

    def _look_at_pool(self, idle: Interpreter) -> None:
        """Gives way if runs wait for the pool, other than its own. It asks once a second, for all interpreters."""
        if not self._gives_way or time.monotonic() < max(idle.used_at + GIVE_WAY_SECONDS, self._looked_at + 1):
            return
        self._looked_at = time.monotonic()
        own = sum(thread.is_alive() and not thread.is_attached for thread in self._threads)
        # Without an answer, the next look decides.
        with suppress(Refused, Unreachable):
            if finish(self._client._link.request_json("GET", f"/pools/{self._pool}", retry_for=0))["queued_elements"] > own:
                self._give_way(GIVE_WAY_SECONDS)

    def _report_wait_reasons(self, run: Run) -> None:
        with self._lock:
            is_waiting = bool(self._queue) and not any(other.is_attached for other in self._interpreters)
            if not is_waiting or time.monotonic() - self._reported_at < QUIET_SECONDS:
                return
            self._reported_at = time.monotonic() + 10
        reasons = "; ".join(reason["text"] for reason in run.explain()["reasons"])
        if reasons and reasons != self._last_reasons:
            self._last_reasons = reasons
            log.warning("calls wait for the interpreter %s, which is queued: %s", run.name, reasons)

    @property
    def runs(self) -> list[Run]:
        """The runs of the interpreters, for `explain()`, `details()` and `logs()`. After `shutdown`, of the last ones."""
        return [
            run for interpreter in list(self._threads if self._is_closed else self._interpreters) if (run := interpreter.its_run)
        ]

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        return_exceptions: bool = False,
    ) -> Iterator[T]:
        """As in the standard library. With `return_exceptions`, the exception of a call stands in place of its result.

        `chunksize` has no effect, since short calls travel together anyway.
        """
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or > 0")
        deadline = None if timeout is None else time.monotonic() + timeout
        packed = self._pack(fn)
        is_late = buffersize is not None or not all(isinstance(items, (list, tuple, range)) for items in iterables)
        # Unless the caller's code executes between the calls, one look at its modules and files serves all.
        take_snapshot = self._follower.take_snapshot if is_late else functools.cache(self._follower.take_snapshot)
        later = (self._submit(take_snapshot, fn, packed, args, {}, is_late) for args in zip(*iterables, strict=False))
        calls = deque(itertools.islice(later, buffersize))

        def results() -> Iterator[Any]:
            try:
                while calls:
                    error = calls[0].exception(None if deadline is None else deadline - time.monotonic())
                    calls.extend(itertools.islice(later, 1))
                    yield error if error is not None and return_exceptions else calls[0].result()
                    calls.popleft()
            finally:
                for call in calls:
                    call._abandon()

        return results()

    def _cancel_waiting(self) -> None:
        with self._lock:
            calls = list(self._unfinished)
        for call in calls:
            call._abandon()
        with self._lock:
            # This tells `wait` and `as_completed`.
            self._queue = deque(call for call in self._queue if not call.cancelled() or call._begin())

    def _join(self, threads: list[Interpreter]) -> None:
        # The callback of a future may have led here.
        if threading.current_thread() in threads:
            return
        for thread in threads:
            thread.join()

    def terminate_workers(self) -> None:
        """Cancels all calls and interpreters, and returns when their processes are gone. Later calls get new interpreters."""
        if os.getpid() != self._pid:
            return
        self._cancel_waiting()
        with self._lock:
            threads = self._threads
            started = self._queue
            self._queue = deque()
            for interpreter in list(self._interpreters):
                interpreter.is_terminated = True
                interpreter.wake()
                self._remove(interpreter, None)
        _fail(started, concurrent.futures.CancelledError())
        self._join(threads)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes no more calls, and ends the interpreters after the last one. Ctrl-C cancels them."""
        if os.getpid() != self._pid:
            return
        with self._lock:
            self._is_closed = True
            self._wake_all()
        if cancel_futures:
            self._cancel_waiting()
        if wait:
            try:
                while self._unfinished:
                    with suppress(StopIteration, RuntimeError, concurrent.futures.CancelledError):
                        Future.exception(next(iter(self._unfinished)))
                self._join(self._threads)
            except KeyboardInterrupt:
                self.terminate_workers()
                raise KeyboardInterrupt("the calls and interpreters of the executor were cancelled") from None
            _active.discard(self)

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        if isinstance(error, KeyboardInterrupt):
            self.terminate_workers()
            error.args = ("the calls and interpreters of the executor were cancelled",)
        self.shutdown()


_active: set[Executor] = set()
_steps = threading.local()


def _run_flat(step: Callable[[], None]) -> None:
    """Keeps the stack flat while a failure passes down a long chain of futures."""
    steps = vars(_steps).setdefault("steps", deque())
    steps.append(step)
    if len(steps) == 1:
        while steps:
            try:
                steps[0]()
            finally:
                steps.popleft()


def _finish_all() -> None:
    """As with the standard executors, a program ends after its calls; but not one that Ctrl-C has ended."""
    for executor in list(_active):
        if isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
            if executor._unfinished and executor._pid == os.getpid():
                log.warning("the program ends by Ctrl-C, so the calls of %s are cancelled", executor._name)
            executor.terminate_workers()
        executor.shutdown()
