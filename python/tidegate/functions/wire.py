"""Messages between an executor and an interpreter, in a stream that goes on where it was when its connection broke."""

import io
import struct
import tempfile
from collections import deque
from typing import IO

#: Either side: the number of bytes that have arrived; a piece of the next message.
ACK, MORE = range(2)
#: To the interpreter: a call; the digest of the next part; that part; the digest of one to delete; the end.
CALL, NAME, PART, DROP, BYE = range(2, 7)
#: From the interpreter, with the number of a call. `RETURNED` was not begun, and `DIED` has ended its process.
RESULT, RAISED, STDOUT, STDERR, RETURNED, DIED = range(7, 13)
#: From the interpreter: how many calls it takes at once.
CAPACITY = 13

#: Kind, number, and length of the body.
HEADER = struct.Struct("<BQI")
#: The executor's key, the session that it knows, and how many bytes it has of that session.
HELLO = struct.Struct("<32s16sQ")
#: The interpreter's session, and how many bytes it has.
WELCOME = struct.Struct("<16sQ")
#: A longer body is sent in pieces, and arrives as a file.
CHUNK_SIZE = 128 << 10
#: The most bytes of long bodies that are under way.
WINDOW = 4 << 20

Body = bytes | IO[bytes]


def whole(body: Body) -> bytes:
    if isinstance(body, bytes):
        return body
    with body:
        return body.read()


class Stream:
    """One side, without I/O. It keeps what it has sent until the other side has confirmed it."""

    def __init__(self, folder: str | None = None) -> None:
        self.received = 0
        self._folder = folder
        self._acknowledged = 0
        self._inbox = bytearray()
        self._arriving: IO[bytes] | None = None
        # `_kept` begins at byte `_confirmed` of the stream, and its first `_sent` bytes were sent.
        self._kept = bytearray()
        self._confirmed = 0
        self._sent = 0
        self._waiting: deque[tuple[int, int, IO[bytes]]] = deque()

    @property
    def is_full(self) -> bool:
        return bool(self._waiting) or len(self._kept) >= WINDOW

    def send(self, kind: int, number: int = 0, body: Body = b"") -> None:
        if isinstance(body, bytes) and len(body) < CHUNK_SIZE and not self._waiting:
            self._frame(kind, number, body)
        else:
            self._waiting.append((kind, number, io.BytesIO(body) if isinstance(body, bytes) else body))

    def _frame(self, kind: int, number: int, body: bytes) -> None:
        self._kept += HEADER.pack(kind, number, len(body))
        self._kept += body

    def unsent(self, limit: int) -> bytearray:
        """The next bytes to send. `advance` says how many of them were."""
        while self._waiting and len(self._kept) < WINDOW:
            kind, number, file = self._waiting[0]
            chunk = file.read(CHUNK_SIZE)
            self._frame(MORE if len(chunk) == CHUNK_SIZE else kind, number, chunk)
            if len(chunk) < CHUNK_SIZE:
                self._waiting.popleft()[2].close()
        return self._kept[self._sent : self._sent + limit]

    def advance(self, count: int) -> None:
        self._sent += count

    def resume(self, received: int) -> None:
        """Goes on over a new connection, after the bytes that the other side has."""
        self._confirm(received)
        self._sent = 0

    def _confirm(self, received: int) -> None:
        count = max(received - self._confirmed, 0)
        del self._kept[:count]
        self._confirmed += count
        self._sent -= count

    def receive(self, data: bytes | bytearray) -> list[tuple[int, int, Body]]:
        """The messages that are complete with these bytes."""
        inbox = self._inbox
        at = 0
        messages: list[tuple[int, int, Body]] = []
        inbox += data
        self.received += len(data)
        while len(inbox) - at >= HEADER.size:
            kind, number, length = HEADER.unpack_from(inbox, at)
            if length > CHUNK_SIZE:
                raise ValueError(f"a message claims {length} bytes, and may have {CHUNK_SIZE}")
            if (end := at + HEADER.size + length) > len(inbox):
                break
            body = bytes(inbox[end - length : end])
            at = end
            if kind == ACK:
                self._confirm(number)
            elif kind == MORE or self._arriving:
                self._arriving = self._arriving or tempfile.NamedTemporaryFile(dir=self._folder)
                self._arriving.write(body)
                if kind != MORE:
                    self._arriving.seek(0)
                    messages.append((kind, number, self._arriving))
                    self._arriving = None
            else:
                messages.append((kind, number, body))
        del inbox[:at]
        if self.received - self._acknowledged >= WINDOW // 8:
            self._acknowledged = self.received
            self._frame(ACK, self.received, b"")
        return messages
