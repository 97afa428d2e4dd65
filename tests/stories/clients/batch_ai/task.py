"""A task that finds the others as TensorFlow's do. Each worker asks each parameter server for its index."""

import json
import os
import socket
import sys
import time

config = json.loads(os.environ["TF_CONFIG"])
role = sys.argv[1]
index = int(sys.argv[2])
servers = os.environ["AZ_BATCHAI_PS_HOSTS"].split(",")
assert config["cluster"] == {"ps": servers, "worker": os.environ["AZ_BATCHAI_WORKER_HOSTS"].split(",")}
assert config["task"] == {"type": role, "index": index}


def address(text: str) -> tuple[str, int]:
    host, port = text.split(":")
    return host, int(port)


def query(server: str) -> str:
    while True:
        try:
            return socket.create_connection(address(server)).recv(9).decode()
        except ConnectionRefusedError:
            time.sleep(0.05)


own = socket.create_server(address(config["cluster"]["ps" if role == "ps" else "worker"][index]))
while role == "ps":
    own.accept()[0].send(str(index).encode())
print(role, *map(query, servers))
