"""A command inside a run, by the WebSocket of a controller. Only the opening blocks, so one thread can read and write."""

import base64
import http.client
import json
import os
import socket
import ssl
import struct
import time
from contextlib import suppress
from urllib.parse import urlencode, urlsplit

from .._link import segment
from .._modes import finish
from ..client import Client
from ..errors import Refused

TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10
#: Seconds after which a controller counts as gone. It sends a ping every five.
SILENCE = 20
#: The most bytes of a message that a controller takes, and of one that it may send.
MOST_SENT, MOST_RECEIVED = 256 << 10, 16 << 20


def _open(client: Client, run: str) -> socket.socket:
    server, headers, tls = finish(client._link.endpoint())
    url = urlsplit(server)
    connection = socket.create_connection((url.hostname, url.port or (443 if url.scheme == "https" else 80)), SILENCE)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            tls.set_alpn_protocols(["http/1.1"])
            connection = tls.wrap_socket(connection, server_hostname=url.hostname)
        query = urlencode({"workspace": client._link.workspace or "default"})
        connection.sendall(
            f"GET {url.path.rstrip('/')}/api/v1/runs/{segment(run)}/exec?{query} HTTP/1.1\r\nHost: {url.netloc}\r\n"
            f"Authorization: {headers['Authorization']}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}\r\n\r\n".encode()
        )
        # The controller sends nothing after the head until it is asked, so the buffer of the response swallows nothing.
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            if response.status == 101:
                return connection
            text = f"{url.netloc} has answered {response.status} to a WebSocket: {response.read(1000).decode(errors='replace')}"
            raise Refused(text) if response.status in (400, 401, 403, 421) else ConnectionError(text)
    except BaseException as error:
        connection.close()
        if isinstance(error, http.client.HTTPException):
            raise ConnectionError(f"{url.netloc} has not answered with HTTP: {error!r}") from error
        raise


class Command:
    """Each method raises `OSError` when the command has ended, or the way to it is broken."""

    def __init__(self, client: Client, run: str, words: list[str]) -> None:
        self.socket = _open(client, run)
        self.socket.setblocking(False)
        self._inbox, self._outbox, self._stderr = bytearray(), bytearray(), b""
        self._window, self._heard, self._end = 0, time.monotonic(), ""
        self._frame(TEXT, json.dumps({"start": {"command": words}}).encode())

    def _frame(self, kind: int, body: bytes | bytearray) -> None:
        # The mask is zero. It protects proxies that read plain HTTP, and beyond loopback there is only TLS.
        if len(body) < 126:
            self._outbox += struct.pack("!BB4x", 0x80 | kind, 0x80 | len(body))
        elif len(body) < 1 << 16:
            self._outbox += struct.pack("!BBH4x", 0x80 | kind, 0x80 | 126, len(body))
        else:
            self._outbox += struct.pack("!BBQ4x", 0x80 | kind, 0x80 | 127, len(body))
        self._outbox += body

    @property
    def room(self) -> int:
        """How many bytes `write` takes now."""
        return max(min(self._window, MOST_SENT), 0)

    def write(self, data: bytes | bytearray) -> None:
        self._window -= len(data)
        self._frame(BINARY, data)

    def flush(self) -> bool:
        """Whether everything is sent."""
        with suppress(BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            while self._outbox:
                del self._outbox[: self.socket.send(self._outbox)]
        if self._end or time.monotonic() - self._heard > SILENCE:
            raise ConnectionError(self._end or f"the controller has been silent for {SILENCE} s")
        return not self._outbox

    def read(self) -> bytearray:
        """What has arrived of the standard output. After the last of it, `flush` raises."""
        inbox, output = self._inbox, bytearray()
        with suppress(BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            # More than a record of TLS, so that nothing stays where `poll` does not see it.
            inbox += (data := self.socket.recv(1 << 18))
            self._heard, self._end = time.monotonic(), "" if data else "the controller has closed the connection"
        while len(inbox) >= 2:
            start = {126: 4, 127: 10}.get(inbox[1], 2)
            length = inbox[1] if start == 2 else int.from_bytes(inbox[2:start], "big")
            if length > MOST_RECEIVED:
                raise ConnectionError(f"the controller has sent a message of {length} bytes")
            if len(inbox) < start + length:
                break
            kind, body = inbox[0] & 15, inbox[start : start + length]
            del inbox[: start + length]
            if kind == BINARY and body[:1] == b"\1":
                output += body[1:]
            elif kind == BINARY:
                self._stderr = (self._stderr + body[1:])[-2000:]
            elif kind == PING:
                self._frame(PONG, body)
            elif kind == TEXT:
                event = json.loads(body)
                self._window += event.get("started", {}).get("input_window", 0) + event.get("taken", {}).get("bytes", 0)
                if last := event.get("ended") or event.get("failed"):
                    self._end = self._stderr.decode(errors="replace").strip() or last.get("detail") or f"it has ended: {last}"
        return output
