"""Runs the server of `tidegate.up()`, and stops it when the program that wants it has ended, however that ends.

The arguments: the program's process, a folder to remove afterwards, and the server's command. It imports nothing of the package.
"""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time

PR_SET_PDEATHSIG = 1


def main(owner: str, scratch: str, *command: str) -> int:
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    # `pkill -9 python` ends this process too. Then the kernel tells the server.
    prctl = ctypes.CDLL(None).prctl
    server = subprocess.Popen(command, preexec_fn=lambda: prctl(PR_SET_PDEATHSIG, signal.SIGTERM))  # noqa: PLW1509 (no threads)
    # Only the server holds the pipe now, so its reader notices if the server ends.
    os.close(sys.stdout.fileno())
    # A pipe from the owner would stay open in its forked children, and the kernel's signal would come when one thread ends.
    while os.getppid() == int(owner) and not signals:
        server.poll()
        time.sleep(0.1)
    server.terminate()
    code = server.wait()
    # Inputs and environments are read-only.
    subprocess.run(["chmod", "-R", "u+rwX", scratch], check=False)
    shutil.rmtree(scratch)
    return code


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))
