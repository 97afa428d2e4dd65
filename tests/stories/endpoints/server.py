"""A server for `tidegate deploy NAME -- COMMAND`. Like many, it has no route for probes, and dies at once of SIGTERM."""

import json
import os
import select
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MARKERS = Path(os.environ["MARKS"])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        if self.headers["Upgrade"] == "websocket" and self.path.startswith("/v1/realtime"):
            self.respond(101, Upgrade="websocket", Connection="Upgrade")
            while (line := self.rfile.readline()).strip():
                self.wfile.write(line.upper())
            self.close_connection = True
        elif self.path == "/moved":
            self.respond(307, Location=f"http://{self.headers['Host']}/moved/")
        elif self.path == "/until-left":
            (MARKERS / "begun").touch()
            select.select([self.connection], [], [])
            (MARKERS / "left").touch()
        elif self.path == "/until-released":
            (MARKERS / f"node-{os.environ['TIDEGATE_NODE']}").touch()
            while not (MARKERS / "released").exists():
                if os.path.exists(os.environ["TIDEGATE_NOTICE_FILE"]):
                    (MARKERS / "noticed").touch()
                time.sleep(0.01)
            self.respond(200)
        else:
            self.respond(404)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        model = os.environ.get("TIDEGATE_MODEL_DIR")
        seen = {**self.headers, "path": self.path, "pid": os.getpid(), "model": model and Path(model, "w.txt").read_text()}
        self.respond(200, json.dumps(seen).encode())


ThreadingHTTPServer(("127.0.0.1", int(os.environ["TIDEGATE_PORT"])), Handler).serve_forever()
