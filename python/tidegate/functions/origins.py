"""Tells the user's own modules from those that were installed."""

import functools
import site
import sys
import sysconfig
from pathlib import Path


@functools.cache
def is_installed(root: Path) -> bool:
    """Whether a folder of `sys.path` belongs to Python or to an installer."""
    places = [sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"), *site.getsitepackages()]
    is_system = any(map(root.is_relative_to, places)) or not {"site-packages", "dist-packages"}.isdisjoint(root.parts)
    return is_system or not root.is_dir() or (root != own_folder() and any(root.glob("*.dist-info")))


def own_folder() -> Path:
    """The folder of the script, or of the notebook."""
    main = sys.modules["__main__"]
    script = getattr(main, "__file__", None) if getattr(main, "__spec__", None) is None else None
    return Path(script).resolve().parent if script else Path.cwd()


@functools.cache
def find_origin(name: str, file: str) -> tuple[Path, Path] | None:
    """Of a module of the user: its folder of `sys.path`, and its outermost package or else its file."""
    names = name.split(".")
    if names[0] in ("tidegate", "cloudpickle", "__main__") or "/site-packages/" in file:
        return None
    path = Path(file).absolute()
    module = path.parent if path.stem == "__init__" else path
    if module.name.partition(".")[0] != names[-1]:
        return None
    if len(module.parents) < len(names) or is_installed(root := module.parents[len(names) - 1]):
        return None
    packages = (root.joinpath(*names[:depth]) for depth in range(1, len(names) + 1))
    return root, next((package for package in packages if (package / "__init__.py").is_file()), path)


def find_imported() -> dict[str, tuple[Path, Path]]:
    found = {}
    for name, module in sys.modules.copy().items():
        try:
            # `getattr` would load a lazy module.
            file = object.__getattribute__(module, "__dict__").get("__file__")
        except AttributeError:
            continue
        if isinstance(file, str) and (origin := find_origin(name, file)):
            found[name] = origin
    return found
