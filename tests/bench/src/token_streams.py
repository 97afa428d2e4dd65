"""Prints median microseconds, each directly, through nginx and through Tidegate: until the first token of one stream; until that of
200 streams that begin at once; and from the server to the caller for all their tokens.

The arguments are the program and `token_server.py`. All three ways lead to the same process, and take turns.
"""

import asyncio
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

PROGRAM, SERVER = sys.argv[1:]
ROUNDS = 5
SINGLE_REQUESTS = 30
STREAMS = 200
TOKENS = 50
# Like Tidegate, nginx has two workers, and a new connection to the server for each stream.
NGINX = """
daemon off; pid nginx.pid; worker_processes 2;
events { worker_connections 1000; }
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:%d;
        location / { proxy_pass %s; proxy_http_version 1.1; proxy_buffering off; }
    }
}
"""


async def stream(connection, url, key, tokens):
    """The nanoseconds until the first token, and those that each token was on its way."""
    reader, writer = connection
    start_time = time.monotonic_ns()
    writer.write(f"GET {url.path}/{tokens} HTTP/1.1\r\nHost: {url.netloc}\r\nAuthorization: Bearer {key}\r\n\r\n".encode())
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200"), head
    times = []
    for _ in range(tokens):
        event = await reader.readuntil(b"\n\n")
        times.append((time.monotonic_ns(), int(event.split()[-1])))
    await reader.readuntil(b"0\r\n\r\n")
    return times[0][0] - start_time, [arrived - sent for arrived, sent in times]


async def one_round(url, key):
    connections = [await asyncio.open_connection(url.hostname, url.port) for _ in range(STREAMS)]
    many = await asyncio.gather(*(stream(connection, url, key, TOKENS) for connection in connections))
    alone = [await stream(connections[0], url, key, 1) for _ in range(SINGLE_REQUESTS)]
    for _, writer in connections:
        writer.close()
    return (
        statistics.median(first for first, _ in alone),
        statistics.median(first for first, _ in many),
        statistics.median(delay for _, delays in many for delay in delays),
    )


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextmanager
def deployed(home):
    environment = {"HOME": str(home), "PATH": os.environ["PATH"]}
    up = [PROGRAM, "up", "-o", "json", "--http=127.0.0.1:0", "--on-sigterm=stop", "--data", home / "data"]
    with running(up, env=environment, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline(), "the server has not started"
        options = ["-o", "json", f"--concurrency={STREAMS}", f"--env=PORT_FILE={home}/port"]
        deploy = [PROGRAM, "deploy", "chat", *options, "--", "python3", SERVER]
        yield json.loads(subprocess.check_output(deploy, env=environment, cwd=home))


@contextmanager
def nginx(folder, upstream):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    folder.mkdir()
    (folder / "nginx.conf").write_text(NGINX % (port, upstream))
    with running(["nginx", "-e", "stderr", "-p", folder, "-c", "nginx.conf"]) as process:
        while not (folder / "nginx.pid").exists():
            assert process.poll() is None, "nginx has not started"
            time.sleep(0.05)
        yield f"http://127.0.0.1:{port}"


with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home, deployed(Path(home)) as made:
    direct = f"http://127.0.0.1:{Path(home, 'port').read_text()}"
    with nginx(Path(home, "nginx"), direct) as by_nginx:
        ways = {url: [] for url in (direct, by_nginx, made["base_url"])}
        for _ in range(ROUNDS):
            for url, rounds in ways.items():
                rounds.append(asyncio.run(one_round(urlsplit(url), made["key"])))
print(*(round(statistics.median(one[figure] for one in rounds) / 1000) for figure in range(3) for rounds in ways.values()))
