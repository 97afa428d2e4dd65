"""What a function can use while it executes on a node: checkpoints, and calls of its own."""

import concurrent.futures
import functools
import os
import pickle
import signal
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor, Future
from contextvars import ContextVar
from types import CoroutineType
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from ..pipelines.graph import Graph

T = TypeVar("T")

#: The pipeline whose function is executing. Calls become its steps.
building: "ContextVar[Graph | None]" = ContextVar("building", default=None)


class Here:
    """The state of this process."""

    is_node = False
    #: On a node, the directory with the user's modules.
    modules = ""
    #: The file of the call's checkpoint. Only a call that is a run has one.
    checkpoint: str | None = None
    is_stopping = False
    is_listening = False


def stopping() -> bool:
    """Whether the call is about to be stopped, by an eviction, another run, its time limit or a person. Save a checkpoint then."""
    if Here.checkpoint and not Here.is_listening and threading.current_thread() is threading.main_thread():
        # Only now, so that a function that never asks ends at once.
        signal.signal(signal.SIGTERM, lambda *_: setattr(Here, "is_stopping", True))
        Here.is_listening = True
    return Here.is_stopping


def _checkpoint() -> str | None:
    if Here.is_node and not Here.checkpoint:
        raise RuntimeError("a call of an executor has no checkpoint; use `@tidegate.function`")
    stopping()
    return Here.checkpoint


def load_checkpoint(default: Any = None) -> Any:
    """What an earlier attempt of this call has saved last. `default` in the first attempt, and outside a run."""
    path = _checkpoint()
    if not path or not os.path.exists(path):
        return default
    with open(path, "rb") as file:
        return pickle.load(file)


def save_checkpoint(state: object) -> None:
    """Replaces the call's checkpoint, wholly or not at all. If the call is `stopping`, it ends here. Does nothing outside a run."""
    if path := _checkpoint():
        import cloudpickle

        with open(new := os.path.join(os.path.dirname(path), ".new"), "wb") as file:
            cloudpickle.dump(state, file)
        os.replace(new, path)
        if Here.is_stopping:
            raise SystemExit(128 + signal.SIGTERM)


def awaited(result: Any) -> Any:
    """The result of a function, also of an `async def`."""
    if not isinstance(result, CoroutineType):
        return result
    import asyncio

    return asyncio.run(result)


class Finished(Future[T]):
    """A call that executes at once, on the resources of its caller."""

    def __init__(self, function: Callable[..., T], args: Iterable[Any], kwargs: Mapping[str, Any]) -> None:
        super().__init__()
        outer = Here.checkpoint
        Here.checkpoint = None
        try:
            given = {name: _value(value) for name, value in kwargs.items()}
            self.set_result(awaited(function(*map(_value, args), **given)))
        except Exception as error:
            self.set_exception(error)
        finally:
            Here.checkpoint = outer


def _value(argument: object) -> object:
    return argument.result() if isinstance(argument, Future) else argument


#: On a node, the zip file from which this package was imported.
RUNTIME = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
#: Its directory with the packages that a client needs.
BUNDLED = "bundled"


def reusable(options: Mapping[str, Any]) -> Any:
    """The options for any number of runs. The first run would use up an iterator, so it becomes a list."""
    return {name: list(value) if isinstance(value, Iterator) else value for name, value in options.items()}


def sendable(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options for a node. Clients and runs have a token, which it must not get, so runs become their names."""
    kept = {name: value for name, value in options.items() if name != "client" and value is not None}
    for name in {"after", "from_checkpoint"} & set(kept):
        is_one = isinstance(kept[name], str) or hasattr(kept[name], "name")
        names = [getattr(run, "name", run) for run in ([kept[name]] if is_one else kept[name])]
        kept[name] = names[0] if is_one else names
    return kept


#: The options that the caller's own process cannot give a call.
NEEDS = ("pool", "cpus", "memory", "gpus", "gpu_memory", "same_gpu_model", "spot", "max_price", "require", "environment", "env")
#: The options of an executor that are about its workers.
OF_WORKERS = ("max_tasks_per_child", "idle_timeout", "echo", "name")


def _initialized(initializer: Callable[[], object], function: Callable[..., T], /, *args: Any, **kwargs: Any) -> T:
    awaited(initializer())
    return function(*args, **kwargs)


class NodeExecutor(Executor):
    """What `tidegate.Executor` is on a node. If it has needs of its own, its calls are child runs; otherwise they execute here."""

    def __init__(self, max_workers: int | None = None, initializer: Any = None, initargs: Any = (), **options: Any) -> None:
        self.max_workers = max_workers
        self._options: Any = {name: value for name, value in reusable(options).items() if name not in OF_WORKERS}
        self._is_inline = not any(options.get(name) for name in NEEDS)
        self._initializer = initializer and functools.partial(initializer, *initargs)
        self._calls: list[Future[Any]] = []
        if initializer and self._is_inline:
            Finished(self._initializer, (), {}).result()

    def _remote(self, fn: Callable[..., Any]) -> Any:
        from .decorator import Function

        if self._initializer:
            fn = functools.update_wrapper(functools.partial(_initialized, self._initializer, fn), fn, ["__name__"], ())
        return Function(fn, self._options)

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        if self._is_inline:
            return Finished(fn, args, kwargs)
        if self.max_workers and len(self._calls) >= self.max_workers:
            self._calls = list(concurrent.futures.wait(self._calls, return_when=concurrent.futures.FIRST_COMPLETED).not_done)
        call: Future[T] = self._remote(fn).spawn(*args, **kwargs)
        self._calls.append(call)
        return call

    def map(self, fn: Callable[..., T], *iterables: Iterable[Any], return_exceptions: bool = False, **how: Any) -> Iterator[Any]:
        if not self._is_inline:
            limited = self._remote(fn).options(max_concurrent=self.max_workers)
            return iter(limited.map(*iterables, kwargs=how.get("kwargs"), return_exceptions=return_exceptions))
        calls = [Finished(fn, args, how.get("kwargs") or {}) for args in zip(*iterables, strict=False)]
        return ((return_exceptions and call.exception()) or call.result() for call in calls)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        for call in self._calls:
            if cancel_futures and not call.running():
                call.cancel()
        if wait:
            concurrent.futures.wait(self._calls)
