"""Counts round trips: the times that a client sends something and then gets an answer."""

import select
import socket
import threading


class CountingRelay:
    """Passes connections on to a port on loopback, one at a time. It listens at another address, but at the same port."""

    ADDRESS = "127.0.0.2"

    def __init__(self, port: int) -> None:
        self.port = port
        self.round_trips = 0
        self.listener = socket.create_server((self.ADDRESS, port))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            with self.listener.accept()[0] as client, socket.create_connection(("127.0.0.1", self.port)) as server:
                self.relay(client, server)

    def relay(self, client: socket.socket, server: socket.socket) -> None:
        is_asking = False
        while True:
            source = select.select([client, server], [], [])[0][0]
            data = source.recv(1 << 16)
            if not data:
                return
            if source is client:
                # The server answers only to its own address, which has the same length.
                server.sendall(data.replace(f"host: {self.ADDRESS}".encode(), b"host: 127.0.0.1"))
            else:
                self.round_trips += is_asking
                client.sendall(data)
            is_asking = source is client
