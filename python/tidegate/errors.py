"""What the client raises. Each text says what failed, and what to do."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

if TYPE_CHECKING:
    from .types import Problem, RunStatus


class _Finding(TypedDict, total=False):
    """One error in a job, as the program reports it."""

    file: str | None
    line: int | None
    key: str | None
    what: str
    #: `data` or `literal`, if an input was given the other.
    needs: str | None


class TidegateError(Exception):
    """The base of all errors of this package."""

    _findings: tuple[_Finding, ...] = ()


class UsageError(TidegateError, ValueError):
    """A wrong job, option or context, or a failure on this machine."""


class Unreachable(TidegateError, ConnectionError):
    """No controller has answered, or none was trusted."""


class InDoubt(Unreachable):
    """A change was sent, and no controller has said whether it was made. It may still be."""

    def __init__(self, message: str, run: str | None = None) -> None:
        super().__init__(message)
        #: The name of the run that the request submits, if that is known.
        self.run = run


class Refused(TidegateError):
    """The server refused a request. `kind`, `status` and `problem` hold its response."""

    def __init__(self, message: str, problem: Problem | None = None) -> None:
        super().__init__(message)
        self.problem = problem
        self.status = problem["status"] if problem else None
        #: The last word of the problem's `type`, such as `unknown-pool`. It stays the same between releases.
        self.kind = problem["type"].rpartition(":")[2] if problem else None


class RunFailed(TidegateError):
    """A run that was waited for has failed or was cancelled; `status["state"]` says which."""

    def __init__(self, message: str, status: RunStatus) -> None:
        super().__init__(message)
        self.status = status

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (str(self), self.status)


class WaitTimeout(TidegateError, TimeoutError):
    """The time of a wait is over. The run goes on."""


class RemoteError(TidegateError):
    """Stands for an exception that cannot be raised here. It has that one's type and message as its text."""


class CallFailed(TidegateError):
    """A call has ended without a result or an exception. The text has the cause, and the end of its standard error."""
