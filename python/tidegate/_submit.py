"""Turns a job and its options into a command line of `tidegate submit`."""

import json
import math
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime, timedelta
from typing import Any, Protocol, TypedDict, runtime_checkable

from ._program import format_variable
from .errors import UsageError
from .run import Run


@runtime_checkable
class BuiltJob(Protocol):
    def _as_job(self) -> AbstractContextManager[Any]:
        """The keys of its file, whose paths exist until the end of the block."""


#: A job file, a line for a shell, the words of a command, the keys of a job file, or the call of a pipeline.
JobSource = os.PathLike[str] | str | Sequence[str] | Mapping[str, Any] | BuiltJob


class SubmitOptions(TypedDict, total=False):
    """The options of `tidegate submit`, which its help describes. `None` leaves one out, also in `env` and `require`.

    `each` and `array` take a non-empty iterable, such as `range(1, 101)`. `nodes=range(2, 9)` asks for two to eight
    nodes. As a number, `time` is in seconds, and `memory` in bytes, at least 1 MiB.
    """

    name: str | None
    pool: str | None
    cpus: int | None
    memory: str | int | None
    gpus: float | str | None
    gpu_memory: str | int | None
    same_gpu_model: bool | None
    nodes: int | str | range | None
    time: str | float | timedelta | None
    retries: int | None
    metric_pattern: str | Iterable[str] | None
    metric_file: str | None
    priority: int | str | None
    spot: bool | None
    max_price: float | None
    hold: bool | None
    reuse: bool | None
    begin: str | datetime | timedelta | None
    cross_bookings: bool | None
    count: int | None
    array: str | Iterable[int] | None
    each: Iterable[object] | None
    max_concurrent: int | None
    environment: str | os.PathLike[str] | None
    include: str | os.PathLike[str] | Iterable[str | os.PathLike[str]] | None
    experiment: str | None
    team: str | None
    class_: str | None
    checkpoint_dir: str | None
    on_resume: str | None
    save_pattern: str | None
    from_checkpoint: str | Run[Any] | None
    after: str | Run[Any] | Iterable[str | Run[Any]] | None
    env: Mapping[str, object] | None
    input: Mapping[str, str | os.PathLike[str]] | None
    require: Mapping[str, str] | None
    set: Mapping[str, object] | None


def open_job(job: JobSource) -> AbstractContextManager[Any]:
    return job._as_job() if isinstance(job, BuiltJob) else nullcontext(job)


def build_command_line(job: JobSource, options: SubmitOptions, *, no_defaults: bool = False) -> tuple[list[str], bytes]:
    """The arguments after `submit`, and the standard input."""
    arguments = ["--no-defaults"] if no_defaults else []
    for key, value in options.items():
        if key not in SubmitOptions.__annotations__:
            raise TypeError(f"there is no option {key!r}; the options are {', '.join(SubmitOptions.__annotations__)}")
        if key == "cross_bookings" and isinstance(value, bool):
            arguments.append(f"--cross-bookings={str(value).lower()}")
        elif value is not None and value is not False:
            arguments += _format_option(key, _format_value(key, value))
    if isinstance(job, Mapping):
        return [*arguments, "-"], _to_json(job).encode()
    if isinstance(job, os.PathLike):
        return [*arguments, f"--file={os.fspath(job)}"], b""
    if isinstance(job, bytes) or not isinstance(job, Iterable):
        advice = (
            "; `tidegate.Executor` and `@tidegate.function` run functions, and a pipeline is called first" if callable(job) else ""
        )
        raise TypeError(f"a job is a command, the Path of a job file or a dictionary, not a {type(job).__name__}{advice}")
    args = [job] if isinstance(job, str) else [str(arg) for arg in job]
    if not args or not args[0].strip():
        raise UsageError("the command is empty")
    return [*arguments, "--", *args], b""


def _format_value(key: str, value: Any) -> Any:
    """The text for a run, a time, a size or a range. Other values stay as they are."""
    # The handle of a function's call has a `run`.
    if isinstance(run := getattr(value, "run", value), Run):
        return run.name
    if key == "time" and isinstance(value, timedelta | int | float):
        return f"{math.ceil(value.total_seconds() if isinstance(value, timedelta) else value)}s"
    if key == "begin" and isinstance(value, datetime):
        return value.isoformat(timespec="seconds")
    if key == "begin" and isinstance(value, timedelta):
        return f"now+{max(math.ceil(value.total_seconds()), 0)}s"
    # A smaller number was not meant as bytes, so the program asks for its unit.
    if key in ("memory", "gpu_memory") and isinstance(value, int | float) and value >= 1 << 20:
        return f"{math.ceil(value)}B"
    if key in ("array", "nodes") and isinstance(value, range) and value and value.step > 0:
        return f"{value[0]}-{value[-1]}:{value.step}"
    return value


def _format_option(key: str, value: Any) -> list[str]:
    flag = "--" + key.removesuffix("_").replace("_", "-")
    if key in ("spot", "hold", "reuse", "same_gpu_model") and value is True:
        return [flag]
    if key == "set" and isinstance(value, Mapping):
        return [f"{flag}={name}={_to_json(item)}" for name, item in value.items()]
    if key == "env" and isinstance(value, Mapping):
        return [format_variable(name, str(item)) for name, item in value.items() if item is not None]
    if key in ("input", "require") and isinstance(value, Mapping):
        return [f"{flag}={name}={item}" for name, item in value.items() if item is not None]
    is_single = isinstance(value, str) or not isinstance(value, Iterable)
    items = [str(_format_value(key, item)) for item in ([value] if is_single else value)]
    if key in ("each", "array") and not (value if isinstance(value, str) else items):
        raise UsageError(f"`{key}` is empty, so there is nothing to run")
    if is_single or key in ("after", "env", "include", "metric_pattern", "require", "set"):
        return [f"{flag}={item}" for item in items]
    if key not in ("each", "array"):
        raise TypeError(f"`{key}` takes one value, not a {type(value).__name__}")
    # The program splits `--each` at commas; `--set` then puts the whole values in their place.
    whole = [f"--set=tidegate.array={_to_json(items)}"] if key == "each" and any("," in item for item in items) else []
    return [f"{flag}={','.join(items)}", *whole]


def _to_json(value: object) -> str:
    def plain(item: Any) -> object:
        return dict(item) if isinstance(item, Mapping) else os.fspath(item)

    # YAML has no escapes for halves of a character.
    return json.dumps(value, default=plain, ensure_ascii=False)
