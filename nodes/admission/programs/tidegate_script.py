"""Loads a user's script that has Azure ML's `init()` and `run()`."""

from __future__ import annotations

import importlib.util
import os
import sys
from types import ModuleType


class ScriptError(Exception):
    """A fault in what the user gave. Its message says all, so it needs no traceback."""


def load_script(path: str) -> ModuleType:
    """Imports the script. Its own folder and the working folder can be imported from."""
    path = os.path.abspath(path)
    name = os.path.splitext(os.path.basename(path))[0]
    # A script named like a module that is loaded, such as `json.py`, must not replace it.
    name = "entry_module" if name in sys.modules else name
    spec = importlib.util.spec_from_file_location(name, path)
    if spec is None or spec.loader is None or not os.path.isfile(path):
        raise ScriptError(f"the code has no Python file {os.path.relpath(path)}; a script's path starts at the folder of `code`")
    sys.path[:0] = [os.path.dirname(path), os.getcwd()]
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    if not callable(getattr(module, "run", None)):
        raise ScriptError(f"{os.path.relpath(path)} has no function run(); a scoring script defines init() and run(data)")
    return module
