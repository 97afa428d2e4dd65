"""On a node, the functions and classes that a call has brought along stand for the user's script."""

import multiprocessing.reduction
import multiprocessing.spawn
import pickle
import pkgutil
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import Any

import cloudpickle

from .imports import Settings, applied
from .inside import Here, NodeExecutor


class Script:
    """There is one in each process. It makes the process that of a node."""

    def __init__(self, modules: str, settings: Settings | None = None) -> None:
        if settings:
            applied.use(settings)
        Here.is_node = True
        Here.modules = modules
        vars(sys.modules["tidegate"])["Executor"] = NodeExecutor
        self._main = vars(sys.modules["__main__"])
        self._named = dict[str, Any]()
        #: The global variables of the initializer, and the attributes that it has given to classes.
        self._kept = dict[str, Any]()
        self._attributes = list[tuple[type, str, object]]()
        prepare = multiprocessing.spawn.get_preparation_data
        multiprocessing.spawn.get_preparation_data = lambda name: {**prepare(name), "tidegate": self}
        multiprocessing.reduction.ForkingPickler.reducer_override = self._by_name  # type: ignore[method-assign, assignment]

    def _by_name(self, item: object) -> Any:
        """A call, its arguments and the initializer each have their copy of a function. Pickle would accept only one of them."""
        if type(item) is FunctionType and item.__module__ == "__main__" and (name := item.__qualname__).isidentifier():
            is_copy = item.__code__ == getattr(self._named.get(name), "__code__", None)
            return (pkgutil.resolve_name, (f"__main__:{name}",)) if is_copy else NotImplemented
        return NotImplemented

    def name(self, items: list[Any]) -> None:
        """`multiprocessing` sends functions and classes by their names."""
        self._named = {item.__qualname__: item for item in reversed(items)}
        self._main.update(self._named)

    def _forget(self) -> None:
        while self._named:
            self._main.pop(self._named.popitem()[0], None)

    def __reduce__(self) -> tuple[Any, ...]:
        """A process that is not forked imports the script, which no node has. It gets this in its place."""
        try:
            pickled = cloudpickle.dumps(list(self._named.values()))
        except Exception as error:
            advice = "start them by `fork`, or put what they execute in a file of your own"
            print(f"tidegate: new processes cannot get the functions of the script: {error}; {advice}", file=sys.stderr)
            # The pool then raises an error. It would hang if its processes died.
            self._forget()
            pickled = pickle.dumps([])
        code = f"import pickle, sys; sys.path[:] = path; from {__name__} import Script\n"
        code += "Script(modules, pickle.loads(settings)).name(pickle.loads(items))"
        return exec, (
            code,
            {"path": sys.path, "modules": Here.modules, "settings": pickle.dumps(applied.settings), "items": pickled},
        )

    @contextmanager
    def calling(self, items: list[Any]) -> Iterator[None]:
        """Each call has its own copy of the script's variables, but for those of the initializer."""
        kept = dict(self._kept)
        for variables in (copies := _main_globals(items)):
            variables.update(kept)
        for kind, name, value in self._attributes:
            setattr(kind, name, value)
        self.name(items)
        try:
            yield
        finally:
            self._forget()
            for variables in copies:
                self._kept |= {name: variables[name] for name in kept if variables.get(name, kept[name]) is not kept[name]}
            self._attributes = [(kind, name, vars(kind).get(name)) for kind, name, _ in self._attributes]

    def initialize(self, items: list[Any], initializer: Callable[[], object]) -> None:
        self._kept = {}
        self._attributes = []
        before = [(item, dict(vars(item))) for item in items if isinstance(item, type)]
        with self.calling(items):
            initializer()
        for kind, old in before:
            self._attributes += [(kind, name, value) for name, value in vars(kind).items() if old.get(name, old) is not value]
        # Function and arguments are one pickle, so they have one dictionary.
        self._kept = next(iter(_main_globals(items)), {})


def _main_globals(items: list[Any]) -> list[dict[str, Any]]:
    found = {id(item.__globals__): item.__globals__ for item in items if isinstance(item, FunctionType)}
    return [variables for variables in found.values() if variables.get("__name__") == "__main__"]
