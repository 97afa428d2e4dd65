"""The few routes with which the client uploads code, submits a run and reads its log, for systems that can start no server."""

import hashlib
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

LOG = "größe\n".encode() + b"caf\xe9 \xff\nthe end\n"
RUN = {
    "workspace": "default",
    "experiment": "laptop",
    "pool": "lab",
    "state": "Completed",
    "count": 1,
    "element": 0,
    "elements": {"queued": 0, "running": 0, "completed": 1, "failed": 0, "canceled": 0},
    "priority": 50,
    "band": "medium",
    "need": {"whole_node": True, "vcpu": 1, "memory_mib": 1024, "gpus": 0},
    "retries": 0,
    "grace_seconds": 30,
    "tags": {},
    "properties": {},
    "job": {},
    "attempts": [],
    "outputs": [],
    "notes": [],
}


class MockServer(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Routes)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.blobs: list[bytes] = []


class Routes(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: MockServer

    def respond(self, status: int, body: Any) -> None:
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def route(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = urlsplit(self.path)
        match self.command, url.path.removeprefix("/api/v1/").split("/"):
            case "POST", ["blobs:missing"]:
                self.respond(200, body)
            case "PUT", ["blobs", digest] if digest.endswith(hashlib.sha256(body).hexdigest()):
                self.server.blobs.append(body)
                self.respond(201, {"digest": digest, "size": len(body)})
            case "POST", ["runs"]:
                self.respond(201, {"name": json.loads(body)["name"], "workspace": "default", "known": False, "url": self.path})
            case "GET", ["runs", name] | ["runs", name, "wait"]:
                self.respond(200, RUN | {"name": name})
            case "GET", ["runs", _, "logs"]:
                self.respond(200, b"" if "stderr" in url.query else LOG)
            case _:
                self.respond(404, {"type": "not-found", "title": "Not found", "status": 404, "detail": f"no route {url.path}"})

    do_GET = do_POST = do_PUT = route


@contextmanager
def serve() -> Iterator[MockServer]:
    with MockServer() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
