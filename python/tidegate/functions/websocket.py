"""A command inside a run, by the WebSocket of a controller. Only the opening blocks, so one thread can read and write."""

import json
import logging
import socket
import ssl
import time
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPConnection
from urllib.parse import unquote, urlencode, urlsplit

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.http11 import Response
from websockets.protocol import State
from websockets.uri import parse_uri

from .._link import segment
from .._modes import finish
from ..client import Client
from ..errors import Refused

#: Seconds after which a controller counts as gone. It sends a ping every five.
SILENCE = 20
#: The most bytes of a message that a controller takes, and of one that it may send.
MAX_SENT = 256 << 10
MAX_RECEIVED = 16 << 20

# At the level DEBUG, the library would write the token and the executor's key to the program's log.
_log = logging.getLogger("tidegate.websocket")
_log.setLevel(logging.INFO)


def _connect(host: str, port: int, proxy: str | None) -> socket.socket:
    if proxy is None:
        return socket.create_connection((host, port), SILENCE)
    url = urlsplit(proxy)
    login = b64encode(unquote(f"{url.username}:{url.password or ''}").encode()).decode()
    tunnel = HTTPConnection(url.hostname or "", url.port, timeout=SILENCE)
    tunnel.set_tunnel(host, port, {"Proxy-Authorization": f"Basic {login}"} if url.username else {})
    tunnel.connect()
    connection: socket.socket = tunnel.sock
    return connection


def _open(client: Client, run: str) -> tuple[socket.socket, ClientProtocol]:
    server, headers, tls = finish(client._link.endpoint())
    query = urlencode({"workspace": client._link.workspace or "default"})
    url = parse_uri(f"ws{server.removeprefix('http')}/api/v1/runs/{segment(run)}/exec?{query}")
    protocol = ClientProtocol(url, max_size=MAX_RECEIVED, logger=_log)
    connection = _connect(url.host, url.port, client._link.proxy)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            tls.set_alpn_protocols(["http/1.1"])
            connection = tls.wrap_socket(connection, server_hostname=url.host)
        request = protocol.connect()
        request.headers.update(headers)
        protocol.send_request(request)
        connection.sendall(b"".join(protocol.data_to_send()))
        while protocol.state is State.CONNECTING and not protocol.handshake_exc and (data := connection.recv(1 << 16)):
            protocol.receive_data(data)
        if protocol.state is State.OPEN:
            return connection, protocol
        for response in protocol.events_received():
            if isinstance(response, Response):
                text = f"{server} has answered {response.status_code} to a WebSocket: {bytes(response.body or b'')[:1000]!r}"
                raise Refused(text) if response.status_code in (400, 401, 403, 421) else ConnectionError(text)
        raise ConnectionError(f"{server} has not opened a WebSocket: {protocol.handshake_exc or 'it has closed the connection'}")
    except BaseException:
        connection.close()
        raise


class Command:
    """Each method raises `OSError` when the command has ended, or the way to it is broken."""

    def __init__(self, client: Client, run: str, args: list[str]) -> None:
        self.socket, self._protocol = _open(client, run)
        self.socket.setblocking(False)
        self._message = list[Frame]()
        self._outbox = bytearray()
        self._stderr = b""
        self._window = 0
        self._received_at = time.monotonic()
        self._end = ""
        self._protocol.send_text(json.dumps({"start": {"command": args}}).encode())

    @property
    def capacity(self) -> int:
        """How many bytes `write` takes now."""
        return 0 if self._end else max(min(self._window, MAX_SENT), 0)

    def write(self, data: bytes | bytearray) -> None:
        self._window -= len(data)
        self._protocol.send_binary(data)

    def flush(self) -> bool:
        """Whether everything is sent."""
        if self._end or time.monotonic() - self._received_at > SILENCE:
            raise ConnectionError(self._end or f"the controller has been silent for {SILENCE} s")
        self._outbox += b"".join(self._protocol.data_to_send())
        with suppress(BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            while self._outbox:
                del self._outbox[: self.socket.send(self._outbox)]
        return not self._outbox

    def read(self) -> bytearray:
        """What has arrived of the standard output. After the last of it, `flush` raises."""
        output = bytearray()
        try:
            # More than a record of TLS, so that nothing stays where `poll` does not see it.
            self._protocol.receive_data(data := self.socket.recv(1 << 18))
        except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            return output
        self._received_at = time.monotonic()
        for frame in self._protocol.events_received():
            if isinstance(frame, Frame) and frame.opcode in (Opcode.TEXT, Opcode.BINARY, Opcode.CONT):
                self._message.append(frame)
                if frame.fin:
                    output += self._take(self._message[0].opcode, b"".join(chunk.data for chunk in self._message))
                    self._message.clear()
        if not data or self._protocol.state is not State.OPEN:
            self._end = self._end or f"the connection has ended: {self._protocol.parser_exc or 'the controller has closed it'}"
        return output

    def _take(self, kind: Opcode, body: bytes) -> bytes:
        if kind is Opcode.TEXT:
            event = json.loads(body)
            self._window += event.get("started", {}).get("input_window", 0) + event.get("taken", {}).get("bytes", 0)
            if last := event.get("ended") or event.get("failed"):
                self._end = self._stderr.decode(errors="replace").strip() or last.get("detail") or f"it has ended: {last}"
        elif body[:1] == b"\1":
            return body[1:]
        else:
            self._stderr = (self._stderr + body[1:])[-2000:]
        return b""
