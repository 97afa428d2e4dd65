"""Watches the imports of the user's modules, to tell what a module has computed by itself from what was changed later.

On a node, it also gives each module the caller's changes: during an import those that the caller had made by that import.
"""

import importlib.machinery
import os
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from types import ModuleType
from typing import Any, NamedTuple

from .origins import find_imported, find_origin
from .recording import Recording, Route, Seen, find_changes, follow, format_route


class WatchedModule:
    """One execution of a module."""

    def __init__(self, module: ModuleType, others: dict[str, Seen] | None, changed_at: int | None = None) -> None:
        self.module = module
        self.spec = vars(module).get("__spec__")
        #: The other modules as they were when it was imported. `None` if its import was not seen.
        self.others = others
        #: The second of the last change of its file that is known here.
        self.changed_at = changed_at
        self.first = self._latest = Recording(module, _own)
        #: What the import of another module has changed in it: the value, and the name of that module.
        self.changed_by_imports: dict[Route, tuple[Seen | None, str]] = {}

    def record(self) -> Seen:
        """The variables now. It is the same object for as long as they stay the same."""
        if not self._latest.is_current():
            self._latest = Recording(self.module, _own)
        return self._latest.root


#: The names of the user's modules, including those that are being imported.
_own = set[str]()
_watched: dict[str, WatchedModule] = {}
#: The specs of the modules that were being imported when this package was.
_unseen: list[Any] = []
#: Of each thread: the names of the modules that it is importing, and the modules as they were before the outermost import.
_importing = threading.local()


def _is_initializing(spec: object) -> bool:
    return bool(getattr(spec, "_initializing", False))


def list_watched() -> dict[str, WatchedModule]:
    """The user's modules that are fully imported. Those whose import was not seen are watched from now on."""
    imported = find_imported()
    _own.update(imported)
    found = {}
    for name in imported:
        module = sys.modules.get(name)
        spec = getattr(module, "__dict__", {}).get("__spec__")
        if type(module) is not ModuleType or _is_initializing(spec):
            continue
        if name not in _watched or _watched[name].module is not module or _watched[name].spec is not spec:
            _watched[name] = WatchedModule(module, None)
        found[name] = _watched[name]
    return found


@contextmanager
def _watching(module: ModuleType) -> Iterator[None]:
    name = module.__name__
    _own.add(name)
    # That import may still compute values and store them anywhere, so nothing is final until it ends.
    if any(map(_is_initializing, _unseen)):
        yield
        return
    names = vars(_importing).setdefault("names", [])
    previous = _watched.pop(name, None)
    if not names:
        _importing.before = {other: watched.record() for other, watched in list(_watched.items())}
        _importing.loaded = {}
    # A reload keeps the variables that the file does not set.
    added = _find_added(previous) if previous and previous.module is module else {}
    changed_at = int(os.stat(str(module.__file__)).st_mtime)
    names.append(name)
    try:
        yield
        _watched[name] = watched = WatchedModule(module, _importing.before, changed_at)
        _importing.loaded[name] = watched.first.root
        variables = watched.first.root.children or {}
        if kept := [step for step, seen in added.items() if step in variables and variables[step].is_same_object(seen)]:
            watched.first = Recording(module, _own)
            watched.first.root.children = {step: seen for step, seen in variables.items() if step not in kept}
    finally:
        names.pop()
        if not names:
            _note_changes_by_import(name)


def _find_added(watched: WatchedModule) -> dict[Any, Seen]:
    first = watched.first.root.children or {}
    return {step: seen for step, seen in (watched.record().children or {}).items() if step not in first}


def _note_changes_by_import(importer: str) -> None:
    for name, old in (_importing.before | _importing.loaded).items():
        if (watched := _watched.get(name)) and (new := watched.record()) is not old:
            watched.changed_by_imports |= {route: (new.find(route), importer) for route in find_changes(old, new)}


class Change(NamedTuple):
    """A value that the caller has changed in one of its modules."""

    module: str
    route: Route
    #: `set`, `delete`, or `fill` for a container that others may refer to.
    action: str
    pickled: bytes


class Settings(NamedTuple):
    """The caller's changes: all of them, and for each module that it has imported those that it had made by then."""

    now: Sequence[Change] = ()
    at_import: Sequence[tuple[str, Sequence[Change]]] = ()

    def find_at_import(self, module: str) -> Sequence[Change]:
        return dict(self.at_import).get(module, self.now)


_ABSENT = object()


def _replace(change: Change, value: Any) -> Any:
    """Puts the value at the change's place, and returns the one that was there."""
    holder = follow(sys.modules[change.module], change.route[:-1])
    is_attribute, key = change.route[-1]
    items = vars(holder) if is_attribute else holder
    old = items[key] if not hasattr(items, "get") else items.get(key, _ABSENT)
    if change.action == "fill":
        copy = old.copy()
        old.clear()
        (old.extend if isinstance(old, list) else old.update)(value)
        return copy
    if isinstance(holder, type) and value is not _ABSENT:
        setattr(holder, key, value)
    elif isinstance(holder, type) and old is not _ABSENT:
        delattr(holder, key)
    elif value is not _ABSENT:
        items[key] = value
    elif old is not _ABSENT:
        del items[key]
    return old


class _AppliedSettings:
    """On a node, the changes that its modules have now."""

    def __init__(self) -> None:
        self.settings = Settings()
        #: Each with the module that has it, and the value that it has replaced.
        self._applied: dict[Change, tuple[ModuleType, object]] = {}
        self._importing: list[tuple[str, Sequence[Change]]] = []

    def use(self, settings: Settings) -> None:
        self.settings = settings
        self._switch()

    @contextmanager
    def importing(self, name: str) -> Iterator[None]:
        self._importing.append(entry := (name, self.settings.find_at_import(name)))
        try:
            self._switch()
            yield
        finally:
            self._importing.remove(entry)
            self._switch()

    def _switch(self) -> None:
        wanted = self._importing[-1][1] if self._importing else self.settings.now
        if not wanted and not self._applied:
            return
        import pickle

        for change, (module, old) in reversed(list(self._applied.items())):
            if change not in wanted or sys.modules.get(change.module) is not module:
                del self._applied[change]
                if sys.modules.get(change.module) is module:
                    _replace(change, old)
        unfinished = [name for name, _ in self._importing]
        for change in wanted:
            if change not in self._applied and change.module in sys.modules and change.module not in unfinished:
                try:
                    value = _ABSENT if change.action == "delete" else pickle.loads(change.pickled)
                except AttributeError:
                    # The module of an enum may not have defined it yet. The end of its import comes here again.
                    if unfinished:
                        continue
                    raise
                if change in self._applied:
                    continue
                try:
                    self._applied[change] = sys.modules[change.module], _replace(change, value)
                except (LookupError, AttributeError, TypeError) as error:
                    raise RuntimeError(
                        f"the caller has changed `{format_route(change.module, change.route)}`, but the module has no such place on "
                        f"the node ({error!r}); pass the value as an argument"
                    ) from None


applied = _AppliedSettings()


class _WatchingLoader(importlib.machinery.SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        with applied.importing(module.__name__), _watching(module):
            super().exec_module(module)


class _OwnModuleFinder:
    """Finds modules as the finders after it do, and gives those of the user a loader that reports their execution."""

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> Any:
        finders: list[Any] = sys.meta_path[sys.meta_path.index(self) + 1 :] if self in sys.meta_path else []
        specs = (finder.find_spec(name, path, target) for finder in finders if hasattr(finder, "find_spec"))
        spec = next(filter(None, specs), None)
        # Without a working directory, no module is known to be the user's.
        with suppress(OSError):
            if spec and type(spec.loader) is importlib.machinery.SourceFileLoader and find_origin(name, spec.loader.path):
                spec.loader = _WatchingLoader(spec.loader.name, spec.loader.path)
        return spec


def watch_imports() -> None:
    if any(isinstance(finder, _OwnModuleFinder) for finder in sys.meta_path):
        return
    with suppress(OSError):
        specs = (getattr(sys.modules.get(name), "__dict__", {}).get("__spec__") for name in find_imported())
        _unseen.extend(filter(_is_initializing, specs))
        if not _unseen:
            list_watched()
    standard: Any = importlib.machinery.PathFinder
    sys.meta_path.insert(sys.meta_path.index(standard) if standard in sys.meta_path else 0, _OwnModuleFinder())
