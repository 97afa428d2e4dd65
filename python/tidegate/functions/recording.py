"""Records the variables of a module as a tree, compares two such trees, and copies plain values out of one.

It runs whenever one of the user's modules is imported, so it evaluates no property and copies no large value.
"""

import datetime
import enum
import functools
import itertools
import operator
import sys
import weakref
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from pathlib import PosixPath, PurePosixPath
from types import CodeType, FunctionType, ModuleType, SimpleNamespace
from typing import Any

#: Whether it is an attribute, and the attribute's name or the item's key.
Step = tuple[bool, Any]
#: The way from a module to one of its values.
Route = tuple[Step, ...]

#: Of a container with more items, or one that is deeper or beyond the module's budget, only the length is recorded.
MAX_ITEMS = 4096
MAX_DEPTH = 6
MAX_VALUES = 50_000

CODE: Step = (True, "__code__")
_ATOM_TYPES = str, bytes, int, float, complex, bool, type(None), range, PosixPath, PurePosixPath, datetime.date, datetime.timedelta
#: By their ids, since a metaclass can make a type unhashable.
_ATOMS = set(map(id, _ATOM_TYPES))
#: A loop over an array yields these. They are known by name, since NumPy may not be installed.
_NUMPY_ATOMS = {"bool", "bool_", "str_", "float16", "float32", "float64"} | {
    f"{kind}{bits}" for kind in ("int", "uint") for bits in (8, 16, 32, 64)
}
_get_code = operator.attrgetter("__code__")


def is_atom(kind: type) -> bool:
    if id(kind) in _ATOMS or issubclass(kind, enum.Enum):
        return True
    if kind.__name__ in _NUMPY_ATOMS:
        return kind.__module__ == "numpy"
    return "dtype" in kind.__name__.lower() and kind.__module__ in ("numpy", "numpy.dtypes", "torch")


def _is_scalar_type(value: Any) -> bool:
    """Classes such as `numpy.float32` and `float` serve as dtypes."""
    return type(value) is type and is_atom(value)


class NotPlain(Exception):
    """A value has more in it than numbers, texts, paths, enums, dtypes and containers of them."""


class Seen:
    """A value at one moment: an atom itself, or else the identity of an object and what was in it."""

    __slots__ = ("children", "kind", "reference", "size", "value")

    def __init__(self, value: object) -> None:
        self.kind: Any = type(value)
        self.value: Any = value if is_atom(self.kind) or _is_scalar_type(value) else id(value)
        self.size = 0
        self.children: dict[Step, Seen] | None = None
        # Another object can get the id of one that was freed, but not its weak reference.
        self.reference = weakref.ref(value) if self.kind.__weakrefoffset__ else None

    def is_same_object(self, other: "Seen") -> bool:
        if is_atom(self.kind):
            return self.kind is other.kind and (self.value is other.value or self.value == other.value)
        return self.kind is other.kind and self.value == other.value and self.reference is other.reference

    def find(self, route: Route) -> "Seen | None":
        found: Seen | None = self
        for step in route:
            found = (found.children or {}).get(step) if found else None
        return found


class Recording:
    """The variables of a module. `own` has the modules whose classes are the user's, and so are looked into."""

    def __init__(self, module: ModuleType, own: Container[str]) -> None:
        self._name = vars(module).get("__name__")
        self._own = own
        self._opened = set[int]()
        self._budget = MAX_VALUES
        self._views: list[Iterable[object]] = []
        self._functions: list[FunctionType] = []
        self.root = Seen(module)
        self.root.children = {step: self._record(value, 1) for step, value in self._list_attributes(vars(module))}
        self._codes = list(map(_get_code, self._functions))
        self._ids = self._list_ids()

    def _list_ids(self) -> list[int]:
        return list(map(id, itertools.chain(itertools.chain.from_iterable(self._views), map(_get_code, self._functions))))

    def is_current(self) -> bool:
        """Whether nothing has changed since. This is fast enough for every call of an executor."""
        return self._list_ids() == self._ids

    def _list_attributes(self, variables: Any, kind: type = object) -> list[tuple[Step, object]]:
        self._views.append(variables.values())
        # These appear when they are first used.
        cached = {name for base in kind.__mro__ for name, item in vars(base).items() if type(item) is functools.cached_property}
        names = (name for name in list(variables) if type(name) is str and name not in cached)
        return [((True, name), variables.get(name)) for name in names if not name.startswith(("__", "_abc_"))]

    def _record(self, value: Any, depth: int) -> Seen:
        seen = Seen(value)
        self._budget -= 1
        if is_atom(seen.kind):
            return seen
        if function := _find_function(value):
            self._functions.append(function)
            seen.children = {CODE: Seen(function.__code__)}
            return seen
        container = next((base for base in (dict, list, tuple, set, frozenset) if issubclass(seen.kind, base)), None)
        seen.size = container.__len__(value) if container else 0
        if id(value) in self._opened or seen.size > MAX_ITEMS or depth > MAX_DEPTH or self._budget < 0:
            return seen
        if (items := self._list_items(value, container)) is not None:
            self._opened.add(id(value))
            seen.children = {step: self._record(item, depth + 1) for step, item in items}
            self._opened.discard(id(value))
        return seen

    def _list_items(self, value: Any, container: Any) -> list[tuple[Step, object]] | None:
        kind = type(value)
        if container is dict:
            self._views += dict.keys(value), dict.values(value)
            return [((False, key), item) for key, item in list(dict.items(value))]
        if container is kind:
            self._views.append(value)
            items = list(value)
            return [((False, item if kind in (set, frozenset) else at), item) for at, item in enumerate(items)]
        if issubclass(kind, type):
            is_defined_here = vars(value).get("__module__") == self._name and not issubclass(value, enum.Enum)
            return self._list_attributes(vars(value)) if is_defined_here else None
        if _is_namespace(kind) or vars(kind).get("__module__") in self._own:
            with suppress(AttributeError):
                return self._list_attributes(object.__getattribute__(value, "__dict__"), kind)
        return None


def _find_function(value: Any) -> FunctionType | None:
    """The function that a value is, or that it decorates."""
    function = None
    for _ in range(MAX_DEPTH):
        kind = type(value)
        if kind is FunctionType:
            function = value
        if kind in (staticmethod, classmethod, property):
            value = value.fget if kind is property else value.__func__
        elif kind is FunctionType or kind.__name__ in ("Function", "Pipeline", "_lru_cache_wrapper"):
            value = getattr(value, "__dict__", {}).get("__wrapped__")
        else:
            break
    return function


def _is_namespace(kind: type) -> bool:
    return kind is SimpleNamespace or kind is getattr(sys.modules.get("argparse"), "Namespace", None)


def is_definition(seen: Seen | None) -> bool:
    """Whether it is what `def`, `class` or `import` makes."""
    return (
        seen is not None
        and not _is_scalar_type(seen.value)
        and (issubclass(seen.kind, type | ModuleType | CodeType) or CODE in (seen.children or ()))
    )


def find_changes(old: Seen | None, new: Seen | None, route: Route = ()) -> Iterator[Route]:
    """The outermost values that differ. A list or a set differs as a whole."""
    if old is None or new is None:
        # Importing a module adds it to its package.
        if old is not new and not (new and issubclass(new.kind, ModuleType)):
            yield route
    elif not old.is_same_object(new):
        yield route
    elif old.children is None or new.children is None:
        if old.size != new.size:
            yield route
    else:
        steps = {**new.children, **old.children}
        inner = (found for step in steps for found in find_changes(old.children.get(step), new.children.get(step), (*route, step)))
        yield from (route for _ in itertools.islice(inner, 1)) if old.kind in (list, set) else inner


def copy_plain(seen: Seen, module: ModuleType, route: Route) -> Any:
    """The value as it was recorded. One that was too large for that is taken from the module."""
    if is_atom(seen.kind) or _is_scalar_type(seen.value):
        return seen.value
    if seen.children is None:
        with suppress(LookupError, TypeError):
            if seen.is_same_object(Seen(value := follow(module, route))) and is_plain(value):
                return value
        raise NotPlain
    if not (_is_namespace(seen.kind) or seen.kind in (dict, list, tuple, set, frozenset)):
        raise NotPlain
    items = {step[1]: copy_plain(child, module, (*route, step)) for step, child in seen.children.items()}
    if _is_namespace(seen.kind):
        return seen.kind(**items)
    if seen.kind is dict and not is_plain(list(items)):
        raise NotPlain
    return items if seen.kind is dict else seen.kind(items.values())


def is_plain(value: Any, depth: int = 3 * MAX_DEPTH) -> bool:
    if is_atom(type(value)) or _is_scalar_type(value):
        return True
    if not depth or type(value) not in (dict, list, tuple, set, frozenset):
        return False
    return all(is_plain(item, depth - 1) for item in (value.items() if type(value) is dict else value))


def follow(value: Any, route: Route) -> Any:
    for is_attribute, key in route:
        value = vars(value)[key] if is_attribute else value[key]
    return value


def format_route(module: str, route: Route) -> str:
    return module + "".join(f".{key}" if is_attribute else f"[{key!r:.60}]" for is_attribute, key in route if (True, key) != CODE)
