"""The command of an interpreter's run. Its child executes the calls, so it answers whatever a call does."""

import hashlib
import hmac
import os
import select
import signal
import socket
import sys
import time
from collections import deque
from contextlib import suppress
from typing import NamedTuple, NoReturn

from . import node, wire

#: Seconds for which an interpreter waits for an executor that is gone.
LINGER = 120
#: Seconds of work that an interpreter takes ahead, and the most calls.
AHEAD = 0.02
MAX_CALLS = 512
#: Calls that wait behind one that takes this long go back to the executor, for other interpreters.
SLOW_CALL_SECONDS = 0.05
#: While more calls wait, results are gathered for this long.
GATHER = 0.002


def main(folder: str, key_digest: str) -> None:
    os.mkdir(folder, 0o700)
    ours, theirs = socket.socketpair()
    pipes = {1: os.pipe(), 2: os.pipe()}
    if child := os.fork():
        theirs.close()
        for reading, writing in pipes.values():
            os.close(writing)
            os.set_blocking(reading, False)
        Supervisor(folder, key_digest, child, ours, {reading: log for log, (reading, _) in pipes.items()}).run()
    ours.close()
    for log, (reading, writing) in pipes.items():
        os.dup2(writing, log)
        os.close(reading)
        os.close(writing)
    # A process that a call forks must not hide the death of the interpreter.
    os.register_at_fork(after_in_child=lambda: os.close(theirs.detach()) if theirs.fileno() >= 0 else None)
    node.serve(theirs, folder)


class _Attachment(NamedTuple):
    """The process that the executor has started in this run."""

    relay: socket.socket
    stdin: int
    stdout: int


class Supervisor:
    def __init__(self, folder: str, key_digest: str, pid: int, child: socket.socket, pipes: dict[int, int]) -> None:
        self._folder = folder
        self._key_digest = key_digest
        self._pid = pid
        self._pipes = pipes
        self._child = child
        self._replies = child.makefile("rb")
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(f"{folder}/socket")
        self._listener.listen()
        self._session = os.urandom(16)
        self._stream = wire.Stream(folder)
        self._link: _Attachment | None = None
        self._calls: deque[tuple[int, bytes]] = deque()
        self._current = 0
        self._part = ""
        self._capacity = 1
        self._mean = AHEAD
        self._start_time = self._left = self._flushed = time.monotonic()
        #: How the child has ended.
        self._status: int | None = None

    def run(self) -> NoReturn:
        child = self._child.fileno()
        listener = self._listener.fileno()
        while self._link or time.monotonic() - self._left < LINGER:
            self._dispatch()
            is_gathering = bool(self._calls and self._current) and time.monotonic() - self._flushed < GATHER
            blocked = [] if is_gathering else self._flush()
            watched = [listener, *([] if self._stream.is_full else self._pipes)]
            if self._status is None:
                watched.append(child)
            if self._link:
                watched.append(self._link.stdin)
            timeout = SLOW_CALL_SECONDS if self._calls else 5
            ready = select.select(watched, blocked, [], GATHER if is_gathering else timeout)[0]
            if child in ready:
                self._take_reply()
            elif not self._pipes.keys().isdisjoint(ready):
                self._pass_output()
            if self._link and self._link.stdin in ready:
                self._read(self._link.stdin)
            if listener in ready:
                self._accept()
        print(f"tidegate: the executor has been gone for {LINGER} s, so this interpreter ends", file=sys.stderr)
        sys.exit(1)

    def _accept(self) -> None:
        relay = self._listener.accept()[0]
        files = list[int]()
        relay.settimeout(5)
        with suppress(OSError):
            hello, files, _, _ = socket.recv_fds(relay, wire.HELLO.size, 2)
            key, session, received = wire.HELLO.unpack(hello.ljust(wire.HELLO.size))
            if len(files) == 2 and hmac.compare_digest(hashlib.sha256(key).hexdigest(), self._key_digest):
                os.write(files[1], wire.WELCOME.pack(self._session, self._stream.received))
                self._detach()
                self._stream.resume(received if session == self._session else 0)
                for file in files:
                    os.set_blocking(file, False)
                self._link = _Attachment(relay, files[0], files[1])
                return
            relay.sendall(b"this interpreter takes calls only from the executor that has started it")
        relay.close()
        for file in files:
            os.close(file)

    def _detach(self) -> None:
        if self._link:
            self._link.relay.close()
            os.close(self._link.stdin)
            os.close(self._link.stdout)
            self._link = None
            self._left = time.monotonic()

    def _flush(self) -> list[int]:
        """Sends what it can. Returns the descriptor to wait for if the pipe is full."""
        while self._link and (data := self._stream.unsent(1 << 16)):
            self._flushed = time.monotonic()
            try:
                self._stream.advance(os.write(self._link.stdout, data))
            except BlockingIOError:
                return [self._link.stdout]
            except ConnectionError:
                self._detach()
        return []

    def _read(self, file: int) -> None:
        data = b""
        with suppress(ConnectionError):
            data = os.read(file, 1 << 18)
        if not data:
            self._detach()
        for kind, number, body in self._stream.receive(data):
            if kind == wire.CALL:
                self._calls.append((number, wire.whole(body)))
            elif kind == wire.NAME:
                self._part = f"{self._folder}/{wire.whole(body).decode()}"
            elif kind == wire.PART and isinstance(body, bytes):
                with open(self._part, "wb") as part:
                    part.write(body)
            elif kind == wire.PART and not isinstance(body, bytes):
                with body:
                    os.link(body.name, self._part)
            elif kind == wire.DROP:
                os.unlink(f"{self._folder}/{wire.whole(body).decode()}")
            elif kind == wire.BYE:
                self._exit()

    def _dispatch(self) -> None:
        if not self._calls or self._status is not None:
            return
        if not self._current and not self._stream.is_full:
            self._current, request = self._calls.popleft()
            self._start_time = time.monotonic()
            # The next read notices a child that has died.
            with suppress(ConnectionError):
                self._child.sendall(wire.HEADER.pack(wire.CALL, self._current, len(request)) + request)
        elif self._current and time.monotonic() - self._start_time > SLOW_CALL_SECONDS:
            self._offer(1)
            while self._calls:
                self._stream.send(wire.RETURNED, self._calls.pop()[0])

    def _offer(self, capacity: int) -> None:
        if capacity != self._capacity:
            self._capacity = capacity
            self._stream.send(wire.CAPACITY, capacity)

    def _take_reply(self) -> None:
        header = b""
        with suppress(ConnectionError):
            header = self._replies.read(wire.HEADER.size)
        kind, number, length = wire.HEADER.unpack(header.ljust(wire.HEADER.size, b"\0"))
        body = self._replies.read(length)
        self._pass_output()
        if not kind or len(body) < length:
            self._status = os.waitpid(self._pid, 0)[1]
            self._pass_output()
            # SIGTERM is how a run is stopped, which is not the fault of the call.
            if os.waitstatus_to_exitcode(self._status) == -signal.SIGTERM:
                self._exit()
            self._stream.send(wire.DIED, self._current)
            return
        self._mean += (time.monotonic() - self._start_time - self._mean) / 4
        # Rounded down to a power of two, so that the offer seldom changes.
        self._offer(min(1 << max(int(AHEAD / self._mean).bit_length() - 1, 0), MAX_CALLS))
        self._stream.send(kind, number, body or open(f"{self._folder}/answer", "rb"))
        if not body:
            os.unlink(f"{self._folder}/answer")
        self._current = 0

    def _pass_output(self) -> None:
        """What the child has printed goes to the run's log, and to the future of its call."""
        for pipe in select.select(list(self._pipes), [], [], 0)[0]:
            if text := os.read(pipe, 1 << 16):
                (sys.stdout if self._pipes[pipe] == 1 else sys.stderr).buffer.write(text)
                self._stream.send(wire.STDOUT if self._pipes[pipe] == 1 else wire.STDERR, self._current, text)
            else:
                del self._pipes[pipe]

    def _exit(self) -> NoReturn:
        """Ends as the child has, so that the run's result names the cause."""
        self._child.shutdown(socket.SHUT_WR)
        while self._status is None:
            select.select(list(self._pipes), [], [], 0.01)
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            self._pass_output()
            self._status = status if pid else None
        if (code := os.waitstatus_to_exitcode(self._status)) < 0:
            with suppress(OSError):
                signal.signal(-code, signal.SIG_DFL)
            os.kill(os.getpid(), -code)
        os._exit(code)
