"""Streams like a language model that costs nothing: `/N` answers with N tokens, each of which says when it was sent."""

import asyncio
import os
import time

TOKENS_PER_SECOND = 25


async def attend(reader, writer):
    try:
        while True:
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1][1:]
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
            for _ in range(int(path) if path.isdigit() else 0):
                event = b"data: %d\n\n" % time.monotonic_ns()
                writer.write(b"%x\r\n%s\r\n" % (len(event), event))
                await asyncio.sleep(1 / TOKENS_PER_SECOND)
            writer.write(b"0\r\n\r\n")
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


async def main():
    server = await asyncio.start_server(attend, "127.0.0.1", int(os.environ["TIDEGATE_PORT"]), backlog=1000)
    with open(os.environ["PORT_FILE"], "w") as file:
        file.write(os.environ["TIDEGATE_PORT"])
    await server.serve_forever()


asyncio.run(main())
