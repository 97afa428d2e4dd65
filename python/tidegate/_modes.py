"""Lets a call be written once, as a coroutine, for both clients.

A call awaits nothing but its mode. `Blocking` never suspends, so its coroutines run to their end in the caller's thread, without
an event loop: also in a notebook, whose own loop is running, and Ctrl-C reaches them.
"""

import asyncio
import functools
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Iterator
from pathlib import Path
from typing import Any, Concatenate, Generic, ParamSpec, overload

import httpx
from typing_extensions import TypeVar

P = ParamSpec("P")
T = TypeVar("T")


def _read_chunks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from iter(lambda: file.read(1 << 20), b"")


class Blocking:
    """The mode of `Client`."""

    http: Any = httpx.Client

    def owner(self) -> object:
        """Connections belong to this value: a forked child must not use those of its parent."""
        return os.getpid()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def send(self, http: Any, request: httpx.Request) -> httpx.Response:
        response: httpx.Response = http.send(request, stream=True)
        return response

    def file(self, path: Path) -> Any:
        return _read_chunks(path)

    async def body(self, response: httpx.Response) -> AsyncGenerator[bytes, None]:
        for chunk in response.iter_bytes():
            yield chunk

    async def close(self, closable: Any) -> None:
        closable.close()


class Awaiting:
    """The mode of `AsyncClient`."""

    http: Any = httpx.AsyncClient

    def owner(self) -> object:
        return os.getpid(), asyncio.get_running_loop()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def send(self, http: Any, request: httpx.Request) -> httpx.Response:
        response: httpx.Response = await http.send(request, stream=True)
        return response

    async def file(self, path: Path) -> Any:
        for chunk in _read_chunks(path):
            yield chunk

    async def body(self, response: httpx.Response) -> AsyncGenerator[bytes, None]:
        async for chunk in response.aiter_bytes():
            yield chunk

    async def close(self, closable: Any) -> None:
        await closable.aclose()


Mode = TypeVar("Mode", bound=Blocking | Awaiting, default=Blocking)


class HasCalls(Generic[Mode]):
    """An object whose methods are marked with `call` or `stream`."""

    _mode: Mode


def finish(work: Awaitable[T]) -> T:
    """Runs a coroutine of the mode `Blocking`."""
    try:
        work.__await__().send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a call has awaited something other than its mode")


def _iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    try:
        while True:
            yield finish(anext(items))
    except StopAsyncIteration:
        return
    finally:
        finish(items.aclose())


def _bind(function: Callable[..., Any], target: HasCalls[Any] | None, block: Callable[[Any], Any]) -> Any:
    if target is None:
        return function
    method = function.__get__(target)
    if isinstance(target._mode, Awaiting):
        return method
    return functools.wraps(method)(lambda *args, **kwargs: block(method(*args, **kwargs)))


class call(Generic[P, T]):
    """Makes an `async def` a plain method of `Client`, and leaves it a coroutine for `AsyncClient`."""

    def __init__(self, function: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> None:
        self._function = function

    @overload
    def __get__(self, target: HasCalls[Blocking], owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, target: HasCalls[Awaiting], owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __get__(self, target: HasCalls[Any] | None, owner: type) -> Any:
        return _bind(self._function, target, finish)


class stream(Generic[P, T]):
    """As `call`, for a generator: one client uses it with `for`, the other with `async for`."""

    def __init__(self, function: Callable[Concatenate[Any, P], AsyncGenerator[T, None]]) -> None:
        self._function = function

    @overload
    def __get__(self, target: HasCalls[Blocking], owner: type) -> Callable[P, Generator[T, None, None]]: ...
    @overload
    def __get__(self, target: HasCalls[Awaiting], owner: type) -> Callable[P, AsyncGenerator[T, None]]: ...
    def __get__(self, target: HasCalls[Any] | None, owner: type) -> Any:
        return _bind(self._function, target, _iterate)
