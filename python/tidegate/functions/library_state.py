"""Tells the caller when a call has changed a setting of its worker's process, which later calls inherit.

The setting is not restored, because it may come from an import, which the next call would not repeat.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .pickling import Made

#: By module and by the name under which users know it: how to read a setting, and its value after the import.
_SETTINGS: dict[str, dict[str, tuple[Callable[[Any], object], object]]] = {
    "os": {"os.chdir": (lambda _: os.getcwd(), None)},
    "decimal": {"decimal.getcontext().prec": (lambda decimal: decimal.getcontext().prec, 28)},
    "numpy": {
        "numpy.seterr": (lambda numpy: numpy.geterr(), {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"})
    },
    "torch": {
        "torch.set_grad_enabled": (lambda torch: torch.is_grad_enabled(), True),
        "torch.set_default_dtype": (lambda torch: str(torch.get_default_dtype()), "torch.float32"),
        "torch.set_default_device": (lambda torch: str(torch.get_default_device()), "cpu"),
        "torch.use_deterministic_algorithms": (lambda torch: torch.are_deterministic_algorithms_enabled(), False),
        "torch.set_float32_matmul_precision": (lambda torch: torch.get_float32_matmul_precision(), "highest"),
        "torch.autograd.set_detect_anomaly": (lambda torch: torch.is_anomaly_enabled(), False),
    },
}


def _warn(messages: list[str], result: object) -> object:
    """Executes in the caller's process, when that unpickles the result."""
    from .settings import warn_once

    for message in messages:
        warn_once(message)
    return result


class LibraryState:
    def __init__(self) -> None:
        self._known: dict[str, object] = {}
        #: The warnings that no result has taken to the caller yet.
        self.pending: list[str] = []

    def find_changes(self) -> list[str]:
        """Returns what has changed since it was last called."""
        changes = []
        for module in filter(sys.modules.__contains__, _SETTINGS):
            for name, (read, default) in _SETTINGS[module].items():
                # Another version of the library may not have the setting.
                with suppress(AttributeError, RuntimeError, OSError):
                    if (value := read(sys.modules[module])) != self._known.get(name, default):
                        self._known[name] = value
                        changes.append(f"`{name}`")
        return changes

    def note_changes(self, function: str) -> None:
        if changes := self.find_changes():
            message = (
                f"a call of {function} has changed {', '.join(changes)}, and later calls on the same worker inherit that; undo it "
                "before the call ends, or set it in an `initializer`"
            )
            self.pending = [*dict.fromkeys([*self.pending, message])]

    def attach_warnings(self, result: object) -> object:
        messages, self.pending = self.pending, []
        return Made(_warn, messages, result) if messages else result
