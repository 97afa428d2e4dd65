"""One interpreter of an executor: a thread that submits its run, sends it calls, and replaces it when it ends."""

import codecs
import selectors
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from .._program import log
from .._system import Selector, Wakeup
from ..errors import CallFailed, TidegateError, WaitTimeout
from ..run import ENDED, Run
from . import wire
from .jobs import start_command
from .outcomes import failure, load_exception, load_result
from .websocket import Command

if TYPE_CHECKING:
    from .executor import CallFuture, Executor

#: Bytes of parts that an interpreter keeps for later calls.
KEPT_PARTS = 4 << 30
#: Seconds for which a run that is running may refuse to be entered.
ENTER_SECONDS = 90


class Interpreter(threading.Thread):
    def __init__(self, executor: "Executor", run: Run | None) -> None:
        super().__init__(name="tidegate-interpreter", daemon=True)
        self._executor = executor
        self.its_run = run
        #: The calls that it was sent, in their order.
        self.calls: dict[int, CallFuture[object]] = {}
        self.is_attached = self.is_terminated = self.has_left = False
        self.used_at = time.monotonic()
        self._wakeup = Wakeup()
        self._forget()

    def wake(self) -> None:
        self._wakeup.set()

    def _forget(self) -> None:
        """Gives back its calls, since the process that had them is gone."""
        calls = self.calls
        self.calls = {}
        if calls and self._died is None and not self.has_left:
            first = next(iter(calls.values()))
            log.warning("%s has lost its node or reached its `time=`, so a call of %s starts again", first.run, first.name)
        self._executor._give_back(list(calls.values()))
        self._stream = wire.Stream()
        self._session = bytes(16)
        self._capacity = 1
        self._parts: dict[str, int] = {}
        self._died: int | None = None
        self.reply_count = 0
        self._has_sent_bye = False
        self._decoders = {kind: codecs.getincrementaldecoder("utf-8")("replace") for kind in (wire.STDOUT, wire.STDERR)}

    def run(self) -> None:
        problem: BaseException | None = None
        try:
            while not self._executor._dismisses(self):
                self.its_run = self.its_run or self._executor._submit_run()
                if self._attend(self.its_run):
                    self._settle(self.its_run)
        except BaseException as error:
            problem = error
        self._executor._remove(self, problem)
        try:
            if self.its_run:
                self._end(self.its_run)
        except TidegateError as error:
            # The server of `up` takes its runs along.
            if not self._executor._client._link.ended:
                log.warning("the interpreter %s may still run: %s", self.its_run and self.its_run.name, error)
        finally:
            for call in self.calls.values():
                call.set_exception(problem or CallFailed(f"the call of {call.name} was cancelled with its interpreter"))
            self._wakeup.close()

    def _end(self, run: Run) -> None:
        """Returns when its processes are gone."""
        if self._has_sent_bye:
            with suppress(WaitTimeout):
                run.wait(5, check=False, progress=False)
        if run.status()["state"] not in ENDED:
            run.cancel()
            run.wait(120, check=False, progress=False)

    def _attend(self, run: Run) -> bool:
        """Connects, again and again. True when the run has ended, False when it is not needed any more."""
        client = self._executor._client
        state = run.status()["state"]
        refused_since = None
        while state not in ENDED:
            if self._executor._dismisses(self):
                return False
            if state == "Queued":
                self._forget()
                self._executor._report_wait_reasons(run)
            if state != "Running":
                refused_since = None
                state = client.request("GET", f"/runs/{run.name}/wait", until="changed", state=state, timeout_s=1)["state"]
                continue
            try:
                self._converse(Command(client, run.name, ["sh", "-c", start_command("attach", wire.HELLO.size)]))
            except _LocalDiskError as error:
                raise CallFailed(f"a result cannot be kept: {error}; set TMPDIR to a folder with more room") from error
            except OSError as error:
                if self.is_attached or not refused_since:
                    refused_since = time.monotonic()
                if time.monotonic() - refused_since > ENTER_SECONDS:
                    raise CallFailed(f"the interpreter {run.name} cannot be reached: {error}") from error
                time.sleep(min(0.02 + (time.monotonic() - refused_since) / 4, 1))
            finally:
                self.is_attached = False
            state = run.status()["state"]
        return True

    def _settle(self, run: Run) -> None:
        """Fails the call that has ended the run. The others go to the next run."""
        if self.has_left:
            return
        self.its_run = None
        if self._session == bytes(16) or run.status()["state"] == "Canceled":
            raise failure(f"the interpreter {run.name} has ended", run)
        # A call that is cut off, as by the time limit, gets one whole life of an interpreter.
        number = self._died
        if number is None and not self.reply_count:
            number = next(iter(self.calls), None)
        if number in self.calls:
            call = self.calls[number]
            stderr = None if self._died is None else call.stderr()
            error = failure(f"the call of {call.name} has ended with its interpreter", run, stderr=stderr)
            self.calls.pop(number).set_exception(error)
        self._forget()

    def _converse(self, command: Command) -> None:
        welcome = bytearray()
        with command.socket, Selector() as selector:
            selector.register(self._wakeup, selectors.EVENT_READ)
            selector.register(command.socket, selectors.EVENT_READ)
            command.write(wire.HELLO.pack(self._executor._key, self._session, self._stream.received))
            while not self.is_terminated and (self.is_attached or not self._executor._dismisses(self)):
                if self.is_attached:
                    if not self.calls:
                        self._executor._look_at_pool(self)
                    self._send(command)
                selector.modify(command.socket, selectors.EVENT_READ | (0 if command.flush() else selectors.EVENT_WRITE))
                for ready, _ in selector.select(1):
                    if ready.fileobj is self._wakeup:
                        self._wakeup.clear()
                data = command.read()
                if not self.is_attached and len(welcome := welcome + data) >= wire.WELCOME.size:
                    session, received = wire.WELCOME.unpack_from(welcome)
                    if session != self._session:
                        self._forget()
                    self._stream.resume(received)
                    self._session = session
                    self.is_attached = True
                    data = welcome[wire.WELCOME.size :]
                if self.is_attached and data:
                    self._receive(data)

    def _send(self, command: Command) -> None:
        if not self._has_sent_bye:
            if self._died is not None or self._executor._dismisses(self):
                self._has_sent_bye = True
                self._stream.send(wire.BYE)
            elif len(self.calls) <= self._capacity // 2 and not self._stream.is_full:
                for call in self._executor._take(self, self._capacity - len(self.calls)):
                    self._send_call(call)
        while data := self._stream.unsent(command.capacity):
            command.write(data)
            self._stream.advance(len(data))

    def _send_call(self, call: "CallFuture[object]") -> None:
        has_grown = False
        for part in call._parts:
            if self._parts.pop(part.digest, None) is None:
                has_grown = True
                self._stream.send(wire.NAME, 0, part.digest.encode())
                self._stream.send(wire.PART, 0, part.data)
            self._parts[part.digest] = len(part.data)
        if has_grown and (excess := sum(self._parts.values()) - KEPT_PARTS) > 0:
            needed = {part.digest for other in self.calls.values() for part in other._parts}
            for digest in [digest for digest in self._parts if digest not in needed]:
                if excess > 0:
                    excess -= self._parts.pop(digest)
                    self._stream.send(wire.DROP, 0, digest.encode())
        call.run = self.its_run.name if self.its_run else None
        self._stream.send(wire.CALL, call._number, call._request)

    def _receive(self, data: bytearray) -> None:
        try:
            messages = self._stream.receive(data)
        except OSError as error:
            raise _LocalDiskError(error) from error
        for kind, number, body in messages:
            if kind in (wire.RESULT, wire.RAISED):
                call = self.calls.pop(number)
                self.reply_count = self.reply_count + 1
                self.used_at = time.monotonic()
                try:
                    if kind == wire.RAISED:
                        raise load_exception(wire.whole(body), str(call.run))
                    result = load_result(body, call.name)
                except BaseException as error:
                    call.set_exception(error.with_traceback(None))
                else:
                    call.set_result(result)
            elif kind in (wire.STDOUT, wire.STDERR):
                text = self._decoders[kind].decode(wire.whole(body))
                if number in self.calls:
                    self.calls[number]._note_output(kind == wire.STDERR, text)
                # A closed output is no reason to fail a call: the future and the run's log have the text.
                with suppress(OSError, ValueError):
                    if self._executor._echo:
                        print(text, end="", file=sys.stderr if kind == wire.STDERR else sys.stdout, flush=True)
            elif kind == wire.RETURNED:
                self._executor._take_back(self.calls.pop(number))
            elif kind == wire.CAPACITY:
                self._capacity = number
            elif kind == wire.DIED:
                self._died = number


class _LocalDiskError(Exception):
    """An error of this machine's disk, for which a new connection is no remedy."""
