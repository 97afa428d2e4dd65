"""Takes the snapshot of the user's own modules, which no node has: their files, and the values that were changed in them."""

import ast
import functools
import hashlib
import importlib.util
import io
import os
import re
import sys
import threading
import time
import zipfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .._credentials import find_credentials, find_ignored
from .._system import FOREIGN_SYSTEM
from ..errors import UsageError
from .imports import WatchedModule, list_watched
from .inside import Here
from .origins import find_imported, is_installed
from .origins import own_folder as _own_folder
from .pickling import ANY_MODULE, Part, Snapshot
from .recording import Seen, find_changes, is_definition
from .settings import pack_settings, warn_of_edits, warn_once

#: The most bytes of modules, as of a job's `code`.
LIMIT = 300 << 20


def zipped(files: Mapping[str, bytes]) -> Part:
    """Equal files give equal bytes, whatever their times."""
    if FOREIGN_SYSTEM and (compiled := [name for name in files if name.endswith((".pyd", "-darwin.so"))]):
        warn_once(
            f"{min(compiled)} was compiled for {FOREIGN_SYSTEM}, so calls cannot import it on Linux; "
            "install its package on the node with `environment=`"
        )
    with zipfile.ZipFile(buffer := io.BytesIO(), "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name])
    return Part.of(buffer.getvalue())


def _walk_files(path: Path) -> Iterator[Path]:
    if path.is_file():
        yield path
    for folder, folders, names in os.walk(path):
        is_kept = not {"pyvenv.cfg", "CACHEDIR.TAG"} & {*names} and "conda-meta" not in folders
        folders[:] = [name for name in folders if is_kept and name[0] != "." and name not in ("__pycache__", "node_modules")]
        yield from (Path(folder, name) for name in names if is_kept and name[0] != "." and Path(folder, name).is_file())


#: The environment files that functions name. They travel with the modules, since a call may call any of those functions.
_environments: set[str] = set()


def is_environment_path(environment: str | os.PathLike[str]) -> bool:
    return not isinstance(environment, str) or bool(re.search(r"^[./]|(\.(txt|in|ya?ml|toml|lock)|Dockerfile)$", environment))


def add_environment(environment: object) -> None:
    if isinstance(environment, str | os.PathLike) and Path(environment).suffix in (".txt", ".in", ".yml", ".yaml"):
        _environments.add(os.fspath(environment))


def _name_of_environment(path: str | os.PathLike[str]) -> str:
    return f".environments/{hashlib.sha256(os.fsencode(path)).hexdigest()[:16]}/{os.path.basename(path)}"


def copy_of_environment(path: str | os.PathLike[str]) -> Path | None:
    """On a node, the file that had this path for the program that made the first call."""
    copy = Path(Here.modules, _name_of_environment(path))
    return copy if Here.is_node and copy.is_file() else None


def _can_travel(environment: Path) -> bool:
    """Not if it refers to other files, or has a password in a URL, which every reader of the call could see."""
    obstacle = r"(?m)^\s*(- )?(-[rcef]|--(requirement|constraint|editable|find-links)|[./]|conda_file:|build:)|://[^/\s]*@"
    return environment.is_file() and not re.search(obstacle, environment.read_text(errors="replace"))


def _collect_sources() -> dict[str, Path]:
    """The files that every call gets, by their names on the node."""
    if Here.is_node:
        received = (path for path in Path(Here.modules).rglob("*") if path.is_file() and path.parent.name != "__pycache__")
        return {str(path.relative_to(Here.modules)): path for path in sorted(received)}
    own = _own_folder()
    files = {_name_of_environment(path): Path(path).absolute() for path in sorted(_environments) if _can_travel(Path(path))}
    # A function may import its neighbours only when it is called.
    for path in [*own.glob("[!.]*.py"), *(init.parent for init in own.glob("[!.]*/__init__.py"))]:
        if path.stem not in ("tidegate", "cloudpickle"):
            files |= {str(file.relative_to(own)): file for file in _walk_files(path) if file.suffix == ".py"}
    for root, path in set(find_imported().values()):
        found = list(_walk_files(path))
        private = find_credentials(root, found)
        files |= {str(file.relative_to(root)): file for file in found if file not in private}
    return files


def _find_importable(name: str, known: Mapping[str, Path]) -> dict[str, Path]:
    """The files that `import name` would find, if they are the user's own, as after `pip install -e`. Imports nothing."""
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError):
        return {}
    if spec is None or name in ("tidegate", "cloudpickle"):
        return {}
    places = spec.submodule_search_locations or ([spec.origin] if spec.origin and spec.has_location else [])
    files = dict[str, Path]()
    for path in (Path(place).absolute() for place in places):
        if is_installed(path.parent):
            continue
        top = name if path.is_dir() else path.name
        found = {str(top / file.relative_to(path)): file for file in _walk_files(path)}
        found = {file: place for file, place in found.items() if file not in known}
        # A directory next to the script, or without `__init__.py`, may hold much that is not meant for a node.
        if not spec.has_location or path.parent == _own_folder():
            found = _select_package_files(path, found)
        private = find_credentials(path.parent, found.values())
        files |= {file: place for file, place in found.items() if place not in private}
    return files


def _select_package_files(top: Path, files: Mapping[str, Path]) -> dict[str, Path]:
    """The modules, and the data that lies in a package, is not ignored, and fits."""
    is_in_package = functools.cache(lambda path: (path / "__init__.py").is_file() or (path != top and is_in_package(path.parent)))
    data = {file for file in files.values() if file.suffix != ".py" and file != top and is_in_package(file.parent)}
    if ignored := sorted(find_ignored(top.parent, data)):
        named = ", ".join(str(file.relative_to(top.parent)) for file in ignored[:3]) + (" and others" if ignored[3:] else "")
        warn_once(f"the ignore rules leave {named} out of calls; to send them, import `{top.name}` at the top of the script")
        data -= {*ignored}
    if sum(file.stat().st_size for file in data) > LIMIT:
        warn_once(
            f"calls do not get the data files of `{top.name}`, which exceed {LIMIT >> 20} MiB; list the large ones in .amlignore"
        )
        data.clear()
    return {name: file for name, file in files.items() if file.suffix == ".py" or file == top or file in data}


#: A file is known by these. Unlike the time of a modification, that of a change cannot be set back.
_Stamp = tuple[int, int, int]


def _stamp(path: Path) -> _Stamp:
    status = path.stat()
    return status.st_size, status.st_mtime_ns, status.st_ctime_ns


@functools.lru_cache(maxsize=16384)
def _guess_imports(path: Path, _stamp: _Stamp) -> frozenset[str]:
    """Words among which are all modules that a file imports. To parse every file of a large package would take seconds."""
    text = re.sub(r"\\\r?\n", " ", path.read_text(errors="replace"))
    statements = re.findall(r"\bfrom[ \t]+(\w+)[\w.]*[ \t]+import\b|\bimport[ \t]+([^\n;#]*)", text)
    words = {word for statement in statements for word in re.findall(r"(?<![\w.])\w+", " ".join(statement))}
    return frozenset(words | ({ANY_MODULE} if re.search(r"\b(import_module|__import__)\(", text) else set()))


@functools.lru_cache(maxsize=4096)
def _find_imports(path: Path, _stamp: _Stamp) -> frozenset[str]:
    """The top-level modules that a file imports. One that Python cannot read imports nothing."""
    names = set[str]()
    with suppress(SyntaxError, ValueError):
        for item in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(item, ast.Import):
                names.update(alias.name.partition(".")[0] for alias in item.names)
            elif isinstance(item, ast.ImportFrom) and item.module and not item.level:
                names.add(item.module.partition(".")[0])
    return frozenset(names)


def _is_own(name: str) -> bool:
    with suppress(ImportError, ValueError):
        if spec := importlib.util.find_spec(name):
            places = spec.submodule_search_locations or ([spec.origin] if spec.origin and spec.has_location else [])
            return not all(is_installed(Path(place).absolute().parent) for place in places)
    return False


def _reach(needs: Iterable[str], known: Mapping[str, Path]) -> dict[str, dict[str, Path]]:
    """The files of those of the user's top-level modules that are needed, or that those import, wherever the import stands.

    `ANY_MODULE` is among them, without files, if one of them imports by a name that it computes.
    """
    by_name = defaultdict[str, dict[str, Path]](dict)
    for file, path in known.items():
        by_name[file.partition(os.sep)[0].partition(".")[0]][file] = path
    is_own = functools.cache(lambda name: name in by_name or _is_own(name))
    reached: dict[str, dict[str, Path]] = {}
    names = {name.partition(".")[0] for name in needs} - {"", "__main__"}
    while names := names - reached.keys():
        name = names.pop()
        files = reached[name] = _find_importable(name, known) | by_name.get(name, {}) if name != ANY_MODULE else {}
        for path in (path for file, path in files.items() if file.endswith(".py")):
            words = _guess_imports(path, stamp := _stamp(path))
            names |= words & {ANY_MODULE}
            if any(map(is_own, words - reached.keys() - names - {"__main__"})):
                names |= _find_imports(path, stamp) - {"__main__"}
    return {name: files for name, files in reached.items() if files or name == ANY_MODULE}


@functools.lru_cache(maxsize=1)
def _pack(files: tuple[tuple[_Stamp, str, Path], ...]) -> Part:
    if (total := sum(stamp[0] for stamp, *_ in files)) > LIMIT:
        largest = ", ".join(f"{path} ({stamp[0] >> 20} MiB)" for stamp, _, path in sorted(files, reverse=True)[:3])
        raise UsageError(
            f"your own modules have {total >> 20} MiB, and may have {LIMIT >> 20}; the largest files are {largest}; "
            "move data out of the folders of packages"
        )
    return zipped({name: path.read_bytes() for _, name, path in files})


class _Selection(NamedTuple):
    """What some code needs of the user's modules."""

    #: The files that every call gets, and by top-level name those that the code reaches.
    common: dict[str, Path]
    reached: dict[str, dict[str, Path]]
    watched: dict[str, WatchedModule]

    @staticmethod
    def of(needs: Iterable[str]) -> "_Selection":
        watched = list_watched()
        warn_of_edits(watched)
        common = _collect_sources()
        return _Selection(common, _reach(needs, common), watched)

    def list_used(self) -> set[str]:
        """The top-level names of the modules that a call may use."""
        return {name.partition(".")[0] for name in self.watched} if ANY_MODULE in self.reached else set(self.reached)

    def stamp_files(self) -> tuple[tuple[_Stamp, str, Path], ...]:
        files = {name: (_stamp(path), name, path) for name, path in self.common.items()}
        for package, found in sorted(self.reached.items()):
            more = {name: (_stamp(path), name, path) for name, path in found.items() if name not in files}
            if more and sum(stamp[0] for stamp, *_ in (files | more).values()) > LIMIT:
                warn_once(f"calls do not get all files of `{package}`, since your own modules would exceed {LIMIT >> 20} MiB")
            else:
                files |= more
        return tuple(files.values())

    def pack_settings(self, used: Iterable[str]) -> Part | None:
        return Part.of(pickled) if (pickled := pack_settings(self.watched, set(used))) else None


def snapshot(needs: Iterable[str] = ()) -> Snapshot:
    """The modules as they are now, for code that refers to the modules `needs`."""
    selection = _Selection.of(needs)
    return Snapshot(_pack(selection.stamp_files()), selection.pack_settings(selection.list_used()))


def snapshot_for_step(needs: Iterable[str]) -> dict[str, Part]:
    """The same as inputs, with only the modules that a step reaches: others must not spoil its reuse."""
    selection = _Selection.of(needs)
    inputs = defaultdict[str, dict[str, bytes]](dict)
    for name, files in sorted(selection.reached.items()):
        for file, path in files.items():
            inputs["module_" + re.sub("[^a-z0-9]", "_", name.lower())][file] = path.read_bytes()
    settings = selection.pack_settings(selection.reached)
    return {name: zipped(files) for name, files in inputs.items()} | ({"settings": settings} if settings else {})


class LoadedModules:
    """A snapshot that follows the modules of this process. An edit that was not loaded changes neither them nor it."""

    #: To look at files takes longer than a call, so it gets at most this share of the time.
    _SHARE_OF_FILES = 0.02

    def __init__(self, needs: Iterable[str] = ()) -> None:
        self._lock = threading.RLock()
        self._needs = set(needs)
        self._module_count = -1
        self._selection = _Selection({}, {}, {})
        self._recordings: list[tuple[WatchedModule, Seen]] = []
        self._unloaded: list[tuple[_Stamp, Path]] = []
        self._next_look = 0.0
        self._snapshot = Snapshot(zipped({}), None)

    def current(self, needs: Iterable[str]) -> Snapshot:
        with self._lock:
            # A reload gives a module a new `__spec__`.
            specs = (getattr(sys.modules.get(name), "__spec__", None) is it.spec for name, it in self._selection.watched.items())
            if self._module_count != len(sys.modules) or not self._needs.issuperset(needs) or not all(specs):
                self._read_files({*self._needs, *needs})
            elif changed := [(old, new) for watched, old in self._recordings if (new := watched.record()) is not old]:
                if any(is_definition(new.find(route)) for old, new in changed for route in find_changes(old, new)):
                    self._read_files(self._needs)
                else:
                    self._read_values(self._snapshot.files)
            elif time.monotonic() >= self._next_look:
                self._warn_of_changed_files()
            return self._snapshot

    def _read_files(self, needs: set[str]) -> None:
        count = len(sys.modules)
        selection = _Selection.of(needs)
        files = selection.stamp_files()
        part = _pack(files)
        self._selection = selection
        self._read_values(part)
        loaded = {vars(watched.module).get("__file__") for watched in selection.watched.values()}
        used = {name for found in selection.reached.values() for name in found}
        self._unloaded = [(stamp, path) for stamp, name, path in files if name in used and str(path) not in loaded]
        self._needs, self._module_count = needs, count

    def _read_values(self, files: Part) -> None:
        used = self._selection.list_used()
        recordings = [(it, it.record()) for name, it in self._selection.watched.items() if name.partition(".")[0] in used]
        self._snapshot = Snapshot(files, self._selection.pack_settings(used))
        self._recordings = recordings

    def _warn_of_changed_files(self) -> None:
        """A local call would read such a file as it is now."""
        start = time.monotonic()
        for stamp, path in self._unloaded:
            if not path.exists() or _stamp(path) != stamp:
                warn_once(f"{path} has changed, but the executor's calls get it as it was until the next import or reload")
        self._next_look = start + (time.monotonic() - start) / self._SHARE_OF_FILES
