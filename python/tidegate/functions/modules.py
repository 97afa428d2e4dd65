"""Packs the user's own modules, which no node has."""

import functools
import hashlib
import importlib.util
import io
import os
import re
import site
import sys
import sysconfig
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from .._credentials import find_credentials
from .._program import log
from ..errors import UsageError
from .inside import Here
from .pickling import Part

#: The most bytes of modules, as of a job's `code`.
LIMIT = 300 << 20


def zipped(files: Mapping[str, bytes]) -> Part:
    """Equal files give equal bytes, whatever their times."""
    with zipfile.ZipFile(buffer := io.BytesIO(), "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name])
    return Part.of(buffer.getvalue())


@functools.cache
def _is_installed(root: Path) -> bool:
    """Whether a folder of `sys.path` belongs to Python or to an installer."""
    places = [sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"), *site.getsitepackages()]
    is_system = any(map(root.is_relative_to, places)) or not {"site-packages", "dist-packages"}.isdisjoint(root.parts)
    return is_system or not root.is_dir() or (root != _own_folder() and any(root.glob("*.dist-info")))


def _own_folder() -> Path:
    """The folder of the script, or of the notebook."""
    main = sys.modules["__main__"]
    script = getattr(main, "__file__", None) if getattr(main, "__spec__", None) is None else None
    return Path(script).resolve().parent if script else Path.cwd()


@functools.cache
def _find_origin(name: str, file: str) -> tuple[Path, Path] | None:
    """Of a module of the user: its folder of `sys.path`, and its outermost package or else its file."""
    path = Path(file).absolute()
    names = name.split(".")
    module = path.parent if path.stem == "__init__" else path
    if names[0] in ("tidegate", "cloudpickle", "__main__") or module.name.partition(".")[0] != names[-1]:
        return None
    if len(module.parents) < len(names) or _is_installed(root := module.parents[len(names) - 1]):
        return None
    packages = (root.joinpath(*names[:depth]) for depth in range(1, len(names) + 1))
    return root, next((package for package in packages if (package / "__init__.py").is_file()), path)


def _find_imported() -> dict[str, tuple[Path, Path]]:
    found = {}
    for name, module in sys.modules.copy().items():
        try:
            # `getattr` would load a lazy module.
            file = object.__getattribute__(module, "__dict__").get("__file__")
        except AttributeError:
            continue
        if isinstance(file, str) and (origin := _find_origin(name, file)):
            found[name] = origin
    return found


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
    """The files by their names on the node."""
    if Here.is_node:
        received = (path for path in Path(Here.modules).rglob("*") if path.is_file() and path.parent.name != "__pycache__")
        return {str(path.relative_to(Here.modules)): path for path in sorted(received)}
    own = _own_folder()
    files = {_name_of_environment(path): Path(path).absolute() for path in sorted(_environments) if _can_travel(Path(path))}
    # A function may import its neighbours only when it is called.
    for path in [*own.glob("[!.]*.py"), *(init.parent for init in own.glob("[!.]*/__init__.py"))]:
        if path.stem not in ("tidegate", "cloudpickle"):
            files |= {str(file.relative_to(own)): file for file in _walk_files(path) if file.suffix == ".py"}
    for root, path in set(_find_imported().values()):
        found = list(_walk_files(path))
        private = find_credentials(root, found)
        files |= {str(file.relative_to(root)): file for file in found if file not in private}
    return files


def importable_sources(name: str) -> dict[str, Path]:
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
        if _is_installed(path.parent):
            continue
        # A directory next to the script, or without `__init__.py`, may hold any amount of data.
        takes_data = spec.has_location and path.parent != _own_folder()
        found = [file for file in _walk_files(path) if takes_data or file.suffix == ".py"]
        private = find_credentials(path.parent, found)
        top = name if path.is_dir() else path.name
        files |= {str(top / file.relative_to(path)): file for file in found if file not in private}
    return files


@functools.lru_cache(maxsize=1)
def _pack(files: tuple[tuple[int, str, Path, int], ...]) -> Part:
    if (total := sum(size for size, *_ in files)) > LIMIT:
        largest = ", ".join(f"{path} ({size >> 20} MiB)" for size, _, path, _ in sorted(files, reverse=True)[:3])
        raise UsageError(
            f"your own modules have {total >> 20} MiB, and may have {LIMIT >> 20}; the largest files are {largest}; "
            "move data out of the folders of packages"
        )
    return zipped({name: path.read_bytes() for _, name, path, _ in files})


#: Of each module: its `__spec__`, which a reload replaces, and the second of its file's last change that is known here.
_changed_at: dict[str, tuple[object, int]] = {}


def _warn_of_edits() -> None:
    for name in _find_imported():
        with suppress(OSError, AttributeError, KeyError, TypeError):
            spec: Any = sys.modules[name].__spec__
            known = now = int(os.stat(spec.origin).st_mtime)
            if name in _changed_at and _changed_at[name][0] is spec:
                known = _changed_at[name][1]
            elif spec.cached and not sys.dont_write_bytecode and os.path.exists(spec.cached):
                # The import has noted the time in the compiled file, unless its flags say that it has a hash.
                header = Path(spec.cached).read_bytes()
                known = now if any(header[4:8]) else int.from_bytes(header[8:12], "little")
            _changed_at[name] = spec, now
            if known != now:
                log.warning("%s has changed since it was imported here; calls get the file as it is now", spec.origin)


def snapshot() -> Part:
    """The modules as their files are now."""
    _warn_of_edits()
    found = [(name, path, path.stat()) for name, path in _collect_sources().items()]
    return _pack(tuple((status.st_size, name, path, status.st_mtime_ns) for name, path, status in found))


class LoadedModules:
    """A snapshot that is renewed only after an import or a reload, since to look at files takes longer than a call."""

    def __init__(self) -> None:
        self._state: tuple[int, dict[str, object], Part] | None = None

    def current(self) -> Part:
        if self._state and self._state[0] == len(sys.modules):
            _, specs, part = self._state
            # A reload gives a module a new `__spec__`.
            if all(getattr(sys.modules.get(name), "__spec__", None) is spec for name, spec in specs.items()):
                return part
        count = len(sys.modules)
        specs = {name: getattr(sys.modules.get(name), "__spec__", None) for name in _find_imported()}
        self._state = count, specs, snapshot()
        return self._state[2]
