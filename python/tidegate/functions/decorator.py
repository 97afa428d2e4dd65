"""`@tidegate.function`, which states what a function needs next to it."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterable, Mapping
from types import MethodType
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar, cast, overload

from .inside import Here, building, reusable, sendable

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .durable import Call, CallMap
    from .jobs import CallOptions

P = ParamSpec("P")
Q = ParamSpec("Q")
T = TypeVar("T")


class Function(Generic[P, T]):
    """A function whose calls can be runs. Called as it is, it executes here, or becomes a step of a pipeline."""

    def __init__(self, function: Callable[P, T], options: CallOptions) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self._options: CallOptions = reusable(options)
        if not Here.is_node:
            from .jobs import check_options
            from .modules import add_environment

            check_options(options)
            add_environment(options.get("environment"))

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        if graph := building.get():
            return cast(T, graph.call(self, self._options, args, kwargs))
        return self._function(*args, **kwargs)

    @overload
    def __get__(self, instance: None, owner: type | None = None) -> Function[P, T]: ...
    @overload
    def __get__(self: Function[Concatenate[Any, Q], T], instance: object, owner: type | None = None) -> Function[Q, T]: ...
    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else Function(MethodType(self, instance), self._options)

    def __reduce_ex__(self, protocol: Any) -> Any:
        """One of a module is pickled by its name, as a plain function is, and so uses the state of that module."""
        name = getattr(self, "__qualname__", "")
        found: object = sys.modules.get(self.__module__)
        for step in name.split("."):
            found = getattr(found, step, None)
        if self.__module__ != "__main__" and found is self:
            return name
        return super().__reduce_ex__(protocol)

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_options": sendable(self._options)}

    def options(self, **options: Unpack[CallOptions]) -> Function[P, T]:
        """The same function with other needs, or with a `name` for its run."""
        return Function(self, {**self._options, **options})

    def _submit(self, calls: list[Any], is_map: bool) -> Any:
        from .durable import submit

        # The options are keys of the job. Only a function of a module keeps its decorator, since it is pickled by that name.
        function: Any = self
        while isinstance(function, Function) and not isinstance(function.__reduce_ex__(5), str):
            function = function._function
        return submit(function, self._options, calls, is_map)

    def spawn(self, *args: P.args, **kwargs: P.kwargs) -> Call[T]:
        """Submits a call as a run, and returns its future. Inside a run, that is a child of it."""
        return cast("Call[T]", self._submit([(args, kwargs)], is_map=False))

    def remote(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Submits a call as a run, prints what it prints, and returns its result."""
        return self.spawn(*args, **kwargs).watch()

    def map(
        self,
        *iterables: Iterable[Any],
        kwargs: Mapping[str, Any] | None = None,
        return_exceptions: bool = False,
        order_outputs: bool = True,
    ) -> CallMap[T]:
        """Submits a call for each item, each with `kwargs`, as the elements of one run. The option `max_concurrent` limits them."""
        if not (arguments := [(args, dict(kwargs or {})) for args in zip(*iterables, strict=False)]):
            # A run has at least one element.
            return cast("CallMap[T]", [])
        calls = cast("CallMap[T]", self._submit(arguments, is_map=True))
        calls.return_exceptions = return_exceptions
        calls.order_outputs = order_outputs
        # On a node, `map` has always given a list, which a function may return or add to.
        return cast("CallMap[T]", list(calls)) if Here.is_node else calls


@overload
def function(target: Callable[P, T], /, **options: Unpack[CallOptions]) -> Function[P, T]: ...
@overload
def function(**options: Unpack[CallOptions]) -> Callable[[Callable[P, T]], Function[P, T]]: ...
def function(target: Any = None, /, **options: Unpack[CallOptions]) -> Any:
    """Gives a function `remote`, `spawn` and `map`, which make each call a run with these options."""
    options = reusable(options)
    return Function(target, options) if target is not None else lambda target: Function(target, options)
