"""Turns a job and its options into a command line of `tidegate submit`."""

import json
import os
from collections.abc import Mapping, Sequence
from typing import Any, TypedDict

from .errors import UsageError

#: A job file, a line for a shell, the words of a command, or the keys of a job file.
JobSource = os.PathLike[str] | str | Sequence[str] | Mapping[str, Any]


class SubmitOptions(TypedDict, total=False):
    """The options of `tidegate submit`, which its help describes. `None` leaves one out."""

    name: str | None
    pool: str | None
    cpus: int | None
    memory: str | None
    gpus: float | str | None
    nodes: int | None
    time: str | None
    retries: int | None
    priority: int | str | None
    spot: bool | None
    hold: bool | None
    count: int | None
    array: str | None
    each: Sequence[object] | None
    max_concurrent: int | None
    environment: str | os.PathLike[str] | None
    experiment: str | None
    team: str | None
    from_checkpoint: str | None
    after: str | Sequence[str] | None
    env: Mapping[str, object] | None
    require: Mapping[str, str] | None
    set: Mapping[str, object] | None


def command_line(job: JobSource, options: SubmitOptions) -> tuple[list[str], bytes]:
    """The arguments after `submit`, and the standard input."""
    arguments = []
    for key, value in options.items():
        if key not in SubmitOptions.__annotations__:
            raise TypeError(f"there is no option {key!r}; the options are {', '.join(SubmitOptions.__annotations__)}")
        flag = "--" + key.replace("_", "-")
        if value is None or isinstance(value, bool):
            arguments += [flag] if value else []
        elif isinstance(value, Mapping):
            arguments += [f"{flag}={name}={_json(item) if key == 'set' else item}" for name, item in value.items()]
        elif isinstance(value, str) or not isinstance(value, Sequence):
            arguments.append(f"{flag}={value}")
        elif key != "each":
            arguments += [f"{flag}={item}" for item in value]
        elif any("," in str(item) for item in value):
            raise UsageError("a value of `each` has a comma; list such values in the job's key `tidegate.array`")
        else:
            arguments.append(f"{flag}={','.join(map(str, value))}")
    if isinstance(job, Mapping):
        return [*arguments, "-"], _json(job).encode()
    if isinstance(job, os.PathLike):
        return [*arguments, f"--file={os.fspath(job)}"], b""
    return [*arguments, "--", *([job] if isinstance(job, str) else map(str, job))], b""


def _json(value: object) -> str:
    def plain(item: Any) -> object:
        return dict(item) if isinstance(item, Mapping) else os.fspath(item)

    # YAML has no escapes for halves of a character.
    return json.dumps(value, default=plain, ensure_ascii=False)
