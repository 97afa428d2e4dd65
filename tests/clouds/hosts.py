"""The VMs of a stand-in cloud, and the faults that a test asks for."""

import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

# The first process of a VM. It executes the user data as cloud-init does, and ends when a line is written to $POWER.
INIT = """hostname "$1"; mount -t tmpfs cgroup /sys/fs/cgroup; mount -t tmpfs tmp /var/tmp
mkfifo "$POWER"; ./user-data & read -r _ <"$POWER" """

Answer = tuple[int, dict[str, str], bytes]


@dataclass
class Vm:
    """A VM with processes, mounts and a host name of its own, on the network of this machine."""

    id: str
    tags: dict[str, str]
    zone: str
    size: str
    spot: bool
    folder: Path
    created: float = field(default_factory=time.time)
    ended: float | None = None
    evicted_at: float | None = None
    host: subprocess.Popen[bytes] | None = None

    def boot(self, user_data: bytes, powered_off: Callable[["Vm"], None]) -> None:
        self.folder.mkdir(parents=True)
        (self.folder / "user-data").write_bytes(user_data)
        (self.folder / "user-data").chmod(0o700)
        unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "--ipc"]
        # The image has rclone if the caller has it.
        path = f"{os.defpath}:/usr/sbin:{Path(shutil.which('rclone') or '/usr/bin/rclone').parent}"
        variables = {"PATH": path, "HOME": str(self.folder), "POWER": str(self.folder / "power")}
        with (self.folder / "console").open("wb") as console:
            command = [*unshare, "sh", "-c", INIT, "init", self.id]
            host = subprocess.Popen(
                command, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, stdout=console, stderr=console
            )
        self.host = host
        threading.Thread(target=lambda: (host.wait(), powered_off(self)), daemon=True).start()

    def end(self) -> None:
        self.ended = self.ended or time.time()
        if self.host:
            self.host.kill()
        # Each has a copy of the program.
        shutil.rmtree(self.folder / "usr", ignore_errors=True)

    def is_on(self) -> bool:
        return self.host is not None and self.host.poll() is None

    def console(self) -> bytes:
        return (self.folder / "console").read_bytes() if self.host else b""


class Cloud:
    """What both stand-ins have. A test sets `faults`:

    stock_out: zones and sizes that have no VM;  throttle: so many calls are throttled;  over_quota: creations are refused;
    lose_answers: so many creations take effect and get no answer;  forget_tokens: a repeated creation makes a second VM;
    empty_lists: listings show nothing;  hold: the answer to `create` or `delete` waits;  quota: the limit of each family.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.url = ""
        self.vms: dict[str, Vm] = {}
        self.faults: dict[str, Any] = {"stock_out": [], "quota": 64}
        self.held = 0
        # Requests that the cloud's own models do not allow.
        self.violations: list[str] = []
        self.lock = threading.RLock()

    def start(self) -> None:
        raise NotImplementedError

    def answer(self, method: str, path: str, headers: dict[str, str], body: bytes) -> Answer | None:
        """`None` closes the connection."""
        raise NotImplementedError

    def remove(self, vm: Vm) -> None:
        raise NotImplementedError

    def leftovers(self) -> list[str]:
        raise NotImplementedError

    def take(self, fault: str) -> bool:
        """Whether a fault that is counted happens once more."""
        with self.lock:
            left = int(self.faults.get(fault, 0))
            self.faults[fault] = max(left - 1, 0)
            return left > 0

    def hold(self, step: str) -> None:
        if self.faults.get("hold") == step:
            self.held += 1
            while self.faults.get("hold") == step:
                time.sleep(0.02)

    def of_node(self, node: str) -> Vm | None:
        return next((vm for vm in list(self.vms.values()) if vm.tags.get("tidegate-node") == node and not vm.ended), None)

    def evict(self, vm: Vm, notice: float) -> None:
        vm.evicted_at = time.time() + notice
        threading.Timer(notice, self.remove, [vm]).start()
