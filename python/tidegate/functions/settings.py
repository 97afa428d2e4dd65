"""Decides what becomes of each difference between a live module and its import: it travels with the call, or gets a warning."""

import enum
import functools
import io
import os
import pickle
import sys
import weakref
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from .._program import log
from .imports import Change, Settings, WatchedModule, applied
from .recording import NotPlain, Route, Seen, copy_plain, find_changes, follow, format_route, is_definition, is_plain
from .source import ANY, Source, Targets, find_called, parse, read_source

_ADVICE = "pass the value as an argument, or set it inside the function"


@functools.cache
def warn_once(message: str) -> None:
    log.warning("%s", message)


class _SortedSet:
    """The order of a set differs between processes, and equal settings must give equal bytes."""

    def __init__(self, items: Any) -> None:
        self._call = type(items), (sorted(map(_sort_sets, items), key=_dump),)

    def __reduce__(self) -> Any:
        return self._call


def _sort_sets(value: Any) -> Any:
    if type(value) in (set, frozenset):
        return _SortedSet(value)
    if type(value) in (list, tuple):
        return type(value)(map(_sort_sets, value))
    if type(value) is dict:
        return {key: _sort_sets(item) for key, item in value.items()}
    return type(value)(**_sort_sets(vars(value))) if type(value).__name__.endswith("Namespace") else value


class _SettingsPickler(pickle.Pickler):
    #: The user's modules that the node does not get.
    absent: Container[str] = ()

    def reducer_override(self, value: Any) -> Any:
        # A member of an enum travels by the name of its class, which the node must be able to import.
        if isinstance(value, enum.EnumMeta):
            named: Any = sys.modules.get(value.__module__)
            for name in value.__qualname__.split("."):
                named = getattr(named, name, None)
            if named is not value or value.__module__ == "__main__" or value.__module__ in self.absent:
                raise NotPlain
        return NotImplemented


def _dump(value: object, absent: Container[str] = ()) -> bytes:
    pickler = _SettingsPickler(file := io.BytesIO(), 5)
    pickler.absent = absent
    # Without a memo, the bytes do not depend on which values are the same object.
    pickler.fast = True
    pickler.dump(value)
    return file.getvalue()


class _Verdicts:
    """What is known of a module beyond its recordings."""

    def __init__(self) -> None:
        #: Literals of its file that were changed before it was first recorded. `None` until that was checked.
        self.changed_earlier: list[Route] | None = None
        #: Definitions that were replaced along with its file, as IPython's `autoreload` does.
        self.reloaded: dict[Route, Seen | None] = {}


_verdicts: "weakref.WeakKeyDictionary[WatchedModule, _Verdicts]" = weakref.WeakKeyDictionary()


def _is_still(known: Seen | None, now: Seen | None) -> bool:
    return next(find_changes(known, now), None) is None


def _read_time_of_import(spec: Any) -> int | None:
    """The import has noted the time of the file in the compiled one, unless its flags say that it has a hash."""
    if not spec.cached or sys.dont_write_bytecode or not os.path.exists(spec.cached):
        return None
    header = Path(spec.cached).read_bytes()
    return None if any(header[4:8]) else int.from_bytes(header[8:12], "little")


def warn_of_edits(modules: Mapping[str, WatchedModule]) -> None:
    """Names the files that have changed, unless their new definitions were loaded into their modules."""
    for watched in modules.values():
        spec: Any = watched.spec
        with suppress(OSError, AttributeError, TypeError):
            now = int(os.stat(spec.origin).st_mtime)
            known = _read_time_of_import(spec) if watched.changed_at is None else watched.changed_at
            watched.changed_at = now
            if known in (None, now):
                continue
            old, new = watched.first.root, watched.record()
            found = {route: new.find(route) for route in find_changes(old, new)}
            found = {route: seen for route, seen in found.items() if is_definition(seen or old.find(route))}
            reloaded = _verdicts.setdefault(watched, _Verdicts()).reloaded
            if all(route in reloaded and _is_still(reloaded[route], seen) for route, seen in found.items()):
                log.warning("%s has changed since it was imported here; calls get the file as it is now", spec.origin)
            reloaded.update(found)


class _Comparison:
    """Compares the modules whose top-level names are `reached` with what a node gets by importing them."""

    def __init__(self, modules: Mapping[str, WatchedModule], reached: Container[str]) -> None:
        self._all = modules
        self._reached = reached
        self._modules = {name: modules[name] for name in sorted(modules) if name.partition(".")[0] in reached}
        self._read = functools.cache(lambda name: read_source(modules[name].module))

    @functools.cached_property
    def _written_by_imports(self) -> Targets:
        """All that the imports of the user's modules may change, also in the functions that they call."""
        sources: dict[str, Source] = {name: self._read(name) for name in self._all}
        called = find_called(sources.values())
        targets = Targets()
        for name, source in sources.items():
            variables = vars(self._all[name].module)
            targets.add(variables, (chain for function in called for chain in source.writes.get(function, ())))
            targets.add(variables, (chain for function in called for chain in source.passes.get(function, ())), only_objects=True)
        return targets

    @functools.cached_property
    def _written_by_script(self) -> Targets:
        main = sys.modules["__main__"]
        cells = vars(main).get("_ih") if "get_ipython" in vars(main) else None
        targets = Targets()
        sources = [parse(cell, True) for cell in cells] if cells else [read_source(main, True)]
        # What a function assigns only on the node is no change here.
        for function in find_called(sources):
            targets.add(vars(main), (chain for source in sources for chain in source.writes.get(function, ())))
        return targets

    @functools.cached_property
    def _written_by_methods(self) -> set[str]:
        chains = (chain for name in self._modules for chain in self._read(name).list_own_state())
        return {chain[1] for chain in chains if chain[0] in ("self", "cls") and chain[1:]}

    def _is_literal(self, name: str, route: Route) -> bool:
        """Whether the file states the value, so that nothing in it was computed."""
        module = self._all[name].module
        names = tuple(key for is_attribute, key in route if is_attribute)
        is_stated = any(names[:length] in self._read(name).literals for length in range(1, len(names) + 1))
        return (
            is_stated and not self._written_by_imports.has(module, names[0]) and not self._written_by_imports.has_name(module, ANY)
        )

    def _find_changed_earlier(self, name: str) -> list[Route]:
        """The file tells what its literals were in a module that was imported before this package."""
        watched = self._all[name]
        verdicts = _verdicts.setdefault(watched, _Verdicts())
        if verdicts.changed_earlier is None:
            verdicts.changed_earlier = []
            for names, literal in self._read(name).literals.items() if watched.others is None else ():
                route = tuple((True, key) for key in names)
                with suppress(NotPlain):
                    seen = watched.first.root.find(route)
                    if seen and _dump(_sort_sets(copy_plain(seen, watched.module, route))) == _dump(_sort_sets(literal)):
                        continue
                verdicts.changed_earlier.append(route)
        return verdicts.changed_earlier

    def _find_routes(self, name: str, now: Seen) -> list[Route]:
        earlier = self._find_changed_earlier(name)
        later = find_changes(self._all[name].first.root, now) if now is not self._all[name].first.root else ()
        routes = [route for route in later if not any(route[: len(outer)] == outer for outer in earlier)]
        return routes + [route for route in earlier if not any(route[: len(outer)] == outer for outer in routes)]

    def _judge(self, name: str, route: Route, now: Seen) -> Change | str | None:
        """The change to send, or why there is none. `None` if the node has the value anyway."""
        watched = self._all[name]
        old, new = watched.first.root.find(route), now.find(route)
        is_earlier = route in self._find_changed_earlier(name)
        is_in_place = bool(old and new and old.is_same_object(new)) and not is_earlier
        top = route[0][1]
        reloaded = _verdicts[watched].reloaded
        if route in reloaded and _is_still(reloaded[route], new):
            return None
        # The module from which it has the object answers for what is in it.
        if top in self._read(name).imported and (is_in_place or route[1:]):
            return None
        if route in watched.changed_by_imports:
            imported, importer = watched.changed_by_imports[route]
            if _is_still(imported, new) and importer.partition(".")[0] in self._reached:
                return None
            if imported is new or (imported and new and imported.is_same_object(new)):
                return f"the import of `{importer}` has changed it"
        own_state = {chain[0] for chain in self._read(name).list_own_state()}
        if top in own_state or ANY in own_state or self._is_state_of_object(route):
            return "the module's own functions change it"
        if (is_earlier or is_in_place) and not self._is_literal(name, route):
            return "it may hold what an import has computed"
        # A route is read before any of the user's modules may be imported.
        if any(isinstance(key, enum.Enum) for _, key in route):
            return "its key is a member of an enum"
        if new is None:
            return Change(name, route, "delete", b"")
        with suppress(NotPlain):
            value = copy_plain(new, watched.module, route)
            if is_plain([key for _, key in route]):
                fills = type(value) in (list, dict, set) and (is_in_place or (is_earlier and self._is_shared(name, route)))
                absent = self._all.keys() - self._modules.keys()
                return Change(name, route, "fill" if fills else "set", _dump(_sort_sets(value), absent))
        return "it is no plain value"

    def _is_state_of_object(self, route: Route) -> bool:
        return any(is_attribute and key in self._written_by_methods for is_attribute, key in route[1:])

    def _is_shared(self, name: str, route: Route) -> bool:
        value = follow(self._all[name].module, route)
        return any(
            item is value for other in self._modules.keys() - {name} for item in list(vars(self._all[other].module).values())
        )

    def _list_changes(self, recordings: Mapping[str, Seen]) -> Iterator[tuple[str, Route, Change | str | None]]:
        for name in filter(recordings.__contains__, self._modules):
            for route in sorted(self._find_routes(name, recordings[name]), key=lambda route: route[0][1]):
                yield name, route, self._judge(name, route, recordings[name])

    def _warn_of_unseen(self, name: str, changed: Container[str]) -> None:
        """An assignment leaves no trace if it came before the first recording, or if it has set the value that was there."""
        watched = self._all[name]
        written = self._written_by_script
        is_unsure = watched.others is None and written.has_name(watched.module, ANY)
        for key, value in list(vars(watched.module).items()):
            if key in changed or key.startswith("__") or type(value) is ModuleType:
                continue
            if not written.has(watched.module, key) and not (is_unsure and type(value) is not FunctionType and is_plain(value)):
                continue
            source = self._read(name)
            if (key,) not in source.literals and (key not in source.imported or written.has_name(watched.module, key)):
                warn_once(f"the script may change `{name}.{key}`, but calls get what the import gives on the node; {_ADVICE}")

    def _warn_of_order(self, name: str, route: Route) -> None:
        for other, watched in self._modules.items():
            if other != name and watched.others is None and {route[0][1], ANY} & self._read(other).read_at_import:
                warn_once(
                    f"on the node, `{other}` is imported before `{format_route(name, route)}` is changed; if the order was another "
                    "here, import tidegate first"
                )

    def collect(self) -> Settings:
        now = []
        changed: dict[str, set[str]] = {name: set() for name in self._modules}
        for name, route, verdict in self._list_changes({name: watched.record() for name, watched in self._modules.items()}):
            changed[name].add(route[0][1])
            if isinstance(verdict, Change):
                now.append(verdict)
                warn_once(f"calls get `{format_route(name, route)}` as this program has changed it")
                if route in self._find_changed_earlier(name):
                    self._warn_of_order(name, route)
            elif verdict:
                warn_once(f"`{format_route(name, route)}` differs from its import, and calls do not get it: {verdict}; {_ADVICE}")
        for name in self._modules:
            self._warn_of_unseen(name, changed[name])
        # The modules of one outermost import share what came before it.
        before = {id(watched.others): watched.others or {} for watched in self._modules.values()}
        changes = {key: [found for *_, found in self._list_changes(before[key]) if isinstance(found, Change)] for key in before}
        # A call on a node passes on what it has got, also for the modules that it has not imported.
        given = applied.settings
        at_import = dict(given.at_import)
        for name, watched in self._modules.items():
            at_import[name] = _merge(given.find_at_import(name), changes[id(watched.others)])
        now = _merge(given.now, now)
        return Settings(now, [(name, earlier) for name, earlier in at_import.items() if earlier != now])


def _merge(earlier: Sequence[Change], later: list[Change]) -> list[Change]:
    def is_replaced(old: Change) -> bool:
        return any(new.module == old.module and old.route[: len(new.route)] == new.route for new in later)

    return [change for change in earlier if not is_replaced(change)] + later


def pack_settings(modules: Mapping[str, WatchedModule], reached: Container[str]) -> bytes:
    """The changes that travel, or nothing if there are none. Equal changes give equal bytes in any process."""
    settings = _Comparison(modules, reached).collect()
    return _dump(settings) if any(settings) else b""
