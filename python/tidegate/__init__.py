"""The client of Tidegate, a scheduler for machine-learning runs.

client = tidegate.up()  # a server for this program; or tidegate.Client(), for the cluster that commands use
client.submit("python train.py", gpus=1).watch()
"""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from . import types as types
    from ._display import Table as Table
    from ._program import program as program
    from ._submit import SubmitOptions as SubmitOptions
    from .client import AsyncClient as AsyncClient
    from .client import Client as Client
    from .errors import Refused as Refused
    from .errors import RunFailed as RunFailed
    from .errors import TidegateError as TidegateError
    from .errors import Unreachable as Unreachable
    from .errors import UsageError as UsageError
    from .errors import WaitTimeout as WaitTimeout
    from .local import LocalServer as LocalServer
    from .local import up as up
    from .run import AsyncRun as AsyncRun
    from .run import Run as Run
else:
    # A name is imported at its first use: on nodes, `import tidegate` must work with the standard library alone.
    _NAMES = {
        "_display": "Table",
        "_program": "program",
        "_submit": "SubmitOptions",
        "client": "AsyncClient Client",
        "errors": "Refused RunFailed TidegateError Unreachable UsageError WaitTimeout",
        "local": "LocalServer up",
        "run": "AsyncRun Run",
    }
    _MODULES = {name: module for module, names in _NAMES.items() for name in names.split()}
    __all__ = list(_MODULES)

    def __getattr__(name):
        if name == "types":
            return importlib.import_module(".types", __name__)
        if name not in _MODULES:
            raise AttributeError(f"module 'tidegate' has no attribute {name!r}")
        return getattr(importlib.import_module(f".{_MODULES[name]}", __name__), name)

    def __dir__():
        return [*__all__, "types"]
