"""Runs a trial in new network, mount and process namespaces.

The only network interface there is loopback, so no scheduler can reach another host. Processes and mounts end with the trial.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

# The values that a trial has measured, by the name of the measurement.
Samples = dict[str, list[float]]
# A trial gets an empty directory.
Trial = Callable[[Path], Samples]

UNSHARE = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
RESULT_FILE = "samples.json"
LOG_LINES = 15


class BenchmarkError(Exception):
    """A scheduler has failed, so that its figures would be wrong."""


def find_obstacle() -> str | None:
    """Returns why this machine cannot create the namespaces, if it cannot."""
    try:
        probe = subprocess.run([*UNSHARE, "ip", "link", "set", "lo", "up"], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return "`unshare` of util-linux is missing"
    return f"namespaces need root and iproute2: {probe.stderr.strip()}" if probe.returncode else None


def run_isolated(name: str, *options: str) -> Samples:
    """Starts this program again with more `options` in new namespaces, where it passes the trial `name` to `serve_trial`."""
    with tempfile.TemporaryDirectory(prefix="tidegate-peers-") as directory:
        work = Path(directory)
        command = [*UNSHARE, sys.executable, *sys.argv, *options, "--trial", name, directory]
        if subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode:
            logs = "".join(f"\n--- {log.name}\n{read_tail(log)}" for log in sorted(work.glob("*.log")))
            raise BenchmarkError(f"the trial {name} has failed{logs}")
        samples: Samples = json.loads((work / RESULT_FILE).read_text())
        return samples


def read_tail(log: Path) -> str:
    return "\n".join(log.read_text(errors="replace").splitlines()[-LOG_LINES:])


def serve_trial(trial: Trial, work: Path) -> NoReturn:
    """Acts as the first process of the namespaces: prepares them, and reaps orphans until the trial has ended."""
    prepare_namespaces()
    child = os.fork()
    if child == 0:
        try:
            (work / RESULT_FILE).write_text(json.dumps(trial(work)))
        except BenchmarkError:
            traceback.print_exc(limit=0)
            sys.exit(1)
        sys.exit(0)
    while True:
        pid, status = os.wait()
        if pid == child:
            sys.exit(1 if status else 0)


def prepare_namespaces() -> None:
    routes = subprocess.check_output(["ip", "route", "show", "table", "all"], text=True)
    if os.getpid() != 1 or routes:
        raise BenchmarkError("a trial only runs in new namespaces; leave out --trial")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Slurm resolves names with AI_ADDRCONFIG, which finds nothing while 127.0.0.1 is the only address.
    subprocess.run(["ip", "address", "add", "127.0.0.2/8", "dev", "lo"], check=True)
    socket.sethostname("localhost")
    # A network namespace does not hide the Unix sockets of the machine's services.
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"], check=True)
