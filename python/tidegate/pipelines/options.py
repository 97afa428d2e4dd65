"""Turns the options of a step into its keys."""

import copy
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from .._submit import _format_value

KEYS = {
    "pool": "compute",
    "cpus": "resources.cpus",
    "memory": "resources.memory",
    "gpus": "resources.gpus",
    "gpu_memory": "tidegate.gpu_memory",
    "same_gpu_model": "tidegate.same_gpu_model",
    "nodes": "resources.instance_count",
    "time": "limits.timeout",
    "retries": "tidegate.retries",
    "metric_pattern": "tidegate.metric_patterns",
    "metric_file": "tidegate.metric_file",
    "checkpoint_dir": "tidegate.checkpoint_dir",
    "on_resume": "tidegate.on_resume",
    "save_pattern": "tidegate.save_pattern",
    "priority": "tidegate.priority",
    "max_price": "tidegate.max_price",
    "team": "tidegate.team",
    "class_": "tidegate.class",
    "cross_bookings": "tidegate.cross_bookings",
    "require": "tidegate.require",
    "env": "environment_variables",
}
OTHERS = ("name", "spot", "environment", "set")


def put(keys: dict[str, Any], path: str, value: object) -> None:
    *maps, last = path.split(".")
    for name in maps:
        keys = keys.setdefault(name, {})
    keys[last] = keys.get(last, {}) | copy.deepcopy(value) if isinstance(value, dict) else value


def step_keys(step: str, options: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    for name, value in options.items():
        if value is None or (value is False and name != "cross_bookings") or name in ("name", "set"):
            continue
        if name == "spot":
            yield "queue_settings.job_tier", "spot"
        elif name == "environment":
            yield name, _parse_environment(os.fspath(value))
        elif name == "gpus" and isinstance(value, str) and value[:1].isalpha():
            model, _, count = value.partition(":")
            yield from {"tidegate.require.gpu": model, KEYS[name]: count or 1}.items()
        elif name == "priority" and isinstance(value, str) and value.isalpha():
            yield "queue_settings.priority", value
        elif name == "nodes" and isinstance(value, str | range):
            yield from _parse_nodes(step, _format_value(name, value))
        elif name == "metric_pattern":
            yield KEYS[name], [value] if isinstance(value, str) else list(value)
        elif name in ("env", "require"):
            yield KEYS[name], {key: str(item) for key, item in value.items() if item is not None}
        elif name in KEYS:
            yield KEYS[name], _format_value(name, value)
        else:
            raise TypeError(f"step {step} cannot have the option {name!r}; the options are {', '.join([*KEYS, *OTHERS])}")
    yield from (options.get("set") or {}).items()


def _parse_nodes(step: str, written: object) -> Iterator[tuple[str, object]]:
    """Reads a number or a range as `tidegate submit --nodes` does."""
    numbers = re.fullmatch(r"(\d+)(?:-(\d+)(?::(\d+))?)?", str(written))
    if not numbers or int(numbers[2] or numbers[1]) < int(numbers[1]):
        raise TypeError(f"step {step} cannot have nodes={written!r}; give a number, or a range such as '2-8' or range(2, 9, 2)")
    keys = (KEYS["nodes"], "resources.max_instance_count", "tidegate.instance_step")
    yield from ((key, int(number)) for key, number in zip(keys, numbers.groups(), strict=True) if number)


class EnvironmentFile(os.PathLike[str]):
    """A path that is written with `file:` before it."""

    def __init__(self, path: str) -> None:
        self._path = str(Path(path).absolute())

    def __fspath__(self) -> str:
        return self._path


def _parse_environment(written: str) -> object:
    """Reads a word as `tidegate submit --environment` does."""
    if written == "host" or written.startswith(("azureml:", "venv:/")):
        return written
    path = written.removeprefix("file:")
    if path != written or path.endswith((".txt", ".in", ".yml", ".yaml", ".toml", ".lock")) or os.path.isfile(path):
        return EnvironmentFile(path)
    return {"image": written} if "/" in written else f"azureml:{written}"
