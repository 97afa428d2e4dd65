"""Makes an S3 server answer like a bucket that encrypts with KMS: `python kms_bucket.py PORT PORT_OF_THE_SERVER`.

No ETag is the MD5 of its object. Files in the working directory control and show the rest:

key: the bucket's policy refuses an upload that does not name this key.
hold: the parts of an upload get no response.
uploads/ID: a multipart upload that is neither complete nor aborted.
"""

import base64
import contextlib
import hashlib
import re
import sys
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

UPLOADS = Path("uploads")
ENCRYPTION = "x-amz-server-side-encryption"


def scramble(text: bytes) -> bytes:
    """Reverses each ETag, which turns those that a client sends back into the server's own."""
    return re.sub(rb"(<ETag>(?:&#34;|&quot;|\")?)([0-9a-f]{32})", lambda found: found[1] + found[2][::-1], text)


class Bucket(BaseHTTPRequestHandler):
    def send(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response(status)
        for name, value in ({"content-length": str(len(body))} | headers).items():
            self.send_header(name, value)
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    def refuse(self, status: int, code: str) -> None:
        self.send(status, {}, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode())

    def respond(self) -> None:
        query = dict(parse_qsl(urlsplit(self.path).query, keep_blank_values=True))
        if "partNumber" in query and Path("hold").exists():
            threading.Event().wait()
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        creates_object = "uploads" in query or (self.command == "PUT" and "partNumber" not in query)
        named = self.headers.get(ENCRYPTION), self.headers.get(f"{ENCRYPTION}-aws-kms-key-id")
        if creates_object and Path("key").exists() and named != ("aws:kms", Path("key").read_text()):
            return self.refuse(403, "AccessDenied")
        if not creates_object and any(named):
            return self.refuse(400, "InvalidArgument")
        if self.headers.get("Content-MD5") not in (None, base64.b64encode(hashlib.md5(body).digest()).decode()):
            return self.refuse(400, "BadDigest")
        return self.forward(query, scramble(body) if self.command == "POST" else body)

    def forward(self, query: dict[str, str], body: bytes) -> None:
        with contextlib.closing(HTTPConnection("127.0.0.1", int(sys.argv[2]))) as server:
            server.request(self.command, self.path, body, dict(self.headers))
            response = server.getresponse()
            content = response.read()
        headers = {name.lower(): value for name, value in response.getheaders() if name != "Transfer-Encoding"}
        if "etag" in headers:
            headers["etag"] = re.sub("[0-9a-f]{32}", lambda found: found[0][::-1], headers["etag"])
        if "uploads" in query and (started := re.search(rb"<UploadId>([^<]+)", content)):
            (UPLOADS / started[1].decode()).touch()
        if "uploadId" in query and self.command in ("POST", "DELETE") and response.status < 300:
            (UPLOADS / query["uploadId"]).unlink()
        self.send(response.status, headers | {ENCRYPTION: "aws:kms"}, scramble(content))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond


UPLOADS.mkdir()
ThreadingHTTPServer.request_queue_size = 256
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Bucket).serve_forever()
