"""Hides what differs between Linux, macOS and Windows."""

import os
import selectors
import socket
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

#: The name of this machine's system, if it is not that of the nodes.
FOREIGN_SYSTEM = None if sys.platform == "linux" else {"darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
IS_WINDOWS = sys.platform == "win32"

#: `select` refuses large file descriptors, and `epoll` would use up one more. Windows has only the first.
Selector: type[selectors.BaseSelector] = getattr(selectors, "PollSelector", selectors.SelectSelector)


def call_after_fork(callback: Callable[[], object]) -> None:
    """Registers a function that a forked child calls. Windows has no `fork`."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=callback)


@contextmanager
def create_temporary_file() -> Iterator[Path]:
    """Creates a private file that others can open by its path. Windows forbids that for an open `NamedTemporaryFile`."""
    descriptor, path = tempfile.mkstemp(prefix="tidegate-")
    os.close(descriptor)
    try:
        yield Path(path)
    finally:
        # On Windows, a request that has failed may still hold the file open, and its error is the one to report.
        with suppress(PermissionError):
            os.remove(path)


@contextmanager
def open_terminal() -> Iterator[tuple[IO[bytes], Callable[[], bytes | None]]]:
    """Opens a stream for a child's messages, with a function that reads the next ones without blocking.

    The program shows the progress of a transfer only to a terminal. Python can make none on Windows, so there it is a file.
    """
    if not hasattr(os, "openpty"):
        with create_temporary_file() as path, path.open("ab") as written, path.open("rb", buffering=0) as read:

            def read_more() -> bytes:
                # Wine's C library remembers the end of a file until the next seek.
                read.seek(0, os.SEEK_CUR)
                return read.read(1 << 16)

            yield written, read_more
        return
    ours, theirs = os.openpty()
    os.set_blocking(ours, False)
    with open(theirs, "wb") as written, open(ours, "rb", buffering=0) as read:
        yield written, lambda: read.read(1 << 16)


def is_executable_on_nodes(path: Path) -> bool:
    """Guesses the executable bit that Windows lacks, by the rule of `tidegate submit`."""
    with path.open("rb") as file:
        return path.suffix == ".sh" or file.read(4).startswith((b"#!", b"\x7fELF"))


class Wakeup:
    """Lets other threads end the wait of a selector. On Linux it needs only one file descriptor."""

    def __init__(self) -> None:
        self._pair = () if hasattr(os, "eventfd") else socket.socketpair()
        for end in self._pair:
            end.setblocking(False)
        self._descriptor = self._pair[0].fileno() if self._pair else os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def fileno(self) -> int:
        return self._descriptor

    def set(self) -> None:
        if not self._pair:
            os.eventfd_write(self._descriptor, 1)
            return
        # A full buffer ends the wait too.
        with suppress(BlockingIOError):
            self._pair[1].send(b"!")

    def clear(self) -> None:
        """Call it only after the selector has reported this object."""
        if self._pair:
            self._pair[0].recv(1 << 16)
        else:
            os.eventfd_read(self._descriptor)

    def close(self) -> None:
        for end in self._pair:
            end.close()
        if not self._pair:
            os.close(self._descriptor)
