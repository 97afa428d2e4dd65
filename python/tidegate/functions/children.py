"""Makes the calls of a run its children."""

import functools
import os
import re
from typing import Any, cast

from .._lending import Wait, lender
from ..client import Client
from ..errors import UsageError
from ..run import Run
from . import modules
from .inside import Here
from .jobs import CallOptions


def is_in_run() -> bool:
    """Whether calls are children of a run. A program can name another cluster or user instead."""
    is_named = Client._started or any(os.environ.get(f"TIDEGATE_{name}") for name in ("SERVER", "TOKEN", "CONTEXT"))
    return "TIDEGATE_RUN_TOKEN" in os.environ and (Here.is_node or not is_named)


class ParentClient(Client):
    """The client of the run in which this process executes. It has that run's token."""

    def __init__(self) -> None:
        super().__init__(os.environ["TIDEGATE_RUN_API"], token=os.environ["TIDEGATE_RUN_TOKEN"])
        self.name = os.environ["TIDEGATE_RUN"]

    def run(self, name: str) -> Run:
        return ChildRun(self, name)

    @functools.cached_property
    def _job(self) -> dict[str, Any]:
        return dict(self.run(self.name).details()["job"])

    def for_child(self, options: CallOptions) -> tuple[dict[str, Any], CallOptions]:
        """The keys that a call's job gets from this run, and its options with the paths of this node."""
        given: dict[str, Any] = dict(options)
        environment = options.get("environment")
        code = options.get("code")
        if environment and (copy := modules.copy_of_environment(environment)):
            given["environment"] = copy
        elif environment and modules.is_environment_path(environment) and not os.path.exists(environment):
            raise _build_missing_error("environment", os.fspath(environment))
        if code and not os.path.isdir(code):
            raise _build_missing_error("code", os.fspath(code))
        if code and "code" in self._job and os.path.samefile(code, "."):
            # The working directory has the logs and outputs of this run by now.
            del given["code"]
        keys: dict[str, Any] = {key: self._job[key] for key in ("code", "environment") if key in self._job and not given.get(key)}
        # A child has other inputs and outputs, so only references to secrets keep their meaning.
        variables = self._job.get("environment_variables", {}).items()
        keys["environment_variables"] = {name: value for name, value in variables if not re.search(r"\$\{\{(?! *secrets)", value)}
        return {**keys, "parent_job_name": self.name}, cast(CallOptions, given)


class ChildRun(Run):
    """A call of the run in which this process executes."""

    def __init__(self, parent: ParentClient, name: str) -> None:
        super().__init__(parent._mode, parent._link, name)
        self.parent = parent

    def _describe_wait(self, is_endless: bool) -> Wait:
        return Wait(self.name, is_call=True)


def note_poll(run: Run) -> None:
    if isinstance(run, ChildRun):
        lender.note_poll(run._describe_wait(False))


def _build_missing_error(option: str, path: str) -> UsageError:
    return UsageError(
        f"{option}={path!r} is not on this node; add it to the caller's `code`, or pass `.options({option}=None)` for the caller's {option}"
    )
