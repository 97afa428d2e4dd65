"""The `__main__.py` of the zip file that nodes get."""

import os
import socket
import sys
import time


def attach(folder: str, hello_bytes: int) -> None:
    """Gives the input and output of this process, which an executor has started in the run, to the run's supervisor."""
    hello = b""
    while len(hello) < hello_bytes:
        hello += os.read(0, hello_bytes - len(hello)) or sys.exit("the input has ended before the executor's key")
    with socket.socket(socket.AF_UNIX) as supervisor:
        while supervisor.connect_ex(f"{folder}/socket"):
            time.sleep(0.01)
        socket.send_fds(supervisor, [hello], [0, 1])
        sys.exit(supervisor.recv(1000).decode() or 0)


def main(mode: str, argument: str = "") -> None:
    folder = f"{os.environ.get('TMPDIR', '/tmp')}/calls-{os.environ['TIDEGATE_FENCE']}"
    del sys.argv[1:]
    if mode == "attach":
        attach(folder, int(argument))
    elif mode == "serve":
        from tidegate.functions import supervisor

        supervisor.main(folder, argument)
    else:
        from tidegate.functions import node

        node.run_one()


if __name__ == "__main__":
    main(*sys.argv[1:])
