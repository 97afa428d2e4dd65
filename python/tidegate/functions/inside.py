"""What a function can use while it executes on a node: checkpoints, and calls of its own."""

import os
import pickle
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor, Future
from contextvars import ContextVar
from types import CoroutineType
from typing import TYPE_CHECKING, Any, TypeVar

import cloudpickle

if TYPE_CHECKING:
    from ..pipelines.graph import Graph

T = TypeVar("T")

#: The pipeline whose function is executing. Calls become its steps.
building: "ContextVar[Graph | None]" = ContextVar("building", default=None)


class Here:
    """The state of this process."""

    is_node = False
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
        raise RuntimeError("a call of an executor, or one within another call, has no checkpoint; use `@tidegate.function`")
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
        # Names that begin with a dot are not stored.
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
    """A call within a call. It executes at once, on the resources of its caller, so it never waits for a slot."""

    def __init__(self, function: Callable[..., T], args: Iterable[Any], kwargs: Mapping[str, Any]) -> None:
        super().__init__()
        outer, Here.checkpoint = Here.checkpoint, None
        try:
            given = {name: _value(value) for name, value in kwargs.items()}
            self.set_result(awaited(function(*map(_value, args), **given)))
        except Exception as error:
            self.set_exception(error)
        finally:
            Here.checkpoint = outer


def _value(argument: object) -> object:
    return argument.result() if isinstance(argument, Future) else argument


NEEDS = ("pool", "cpus", "memory", "gpus", "environment")
_told: set[str] = set()


class InlineExecutor(Executor):
    """What `tidegate.Executor` is on a node."""

    def __init__(self, max_workers: int | None = None, initializer: Any = None, initargs: Any = (), **options: object) -> None:
        if initializer:
            Finished(initializer, initargs, {}).result()
        names = [name for name in options if name in NEEDS]
        # The values of `env` may be secrets.
        given = [f"{name}={options[name]!r}" for name in names] + (["env="] if options.get("env") else [])
        if (ignored := ", ".join(given)) and ignored not in _told:
            _told.add(ignored)
            print(f"tidegate: a call within a call uses the resources of its caller, not {ignored}", file=sys.stderr)

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return Finished(fn, args, kwargs)

    def map(self, fn: Callable[..., T], *iterables: Iterable[Any], return_exceptions: bool = False, **how: Any) -> Iterator[Any]:
        calls = [Finished(fn, args, how.get("kwargs") or {}) for args in zip(*iterables, strict=False)]
        return ((return_exceptions and call.exception()) or call.result() for call in calls)
