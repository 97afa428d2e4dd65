"""A provider whose VMs are User-Mode Linux guests with systemd and cloud-init: `provider.py DISK DIRECTORY ACTION`."""

import fcntl
import json
import os
import signal
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

disk = sys.argv[1]
vms = Path(sys.argv[2])
action = sys.argv[3]


def kernel(vm: Path) -> int | None:
    """The pid of a guest's kernel, or `None` if it is powered off. A zombie has an empty command line."""
    process = int((vm / "pid").read_text())
    try:
        return process if vm.name in Path(f"/proc/{process}/cmdline").read_text() else None
    except (FileNotFoundError, ProcessLookupError):
        return None


def create(name: str, owner: str, node: int, user_data: str, **_: object) -> dict[str, Any]:
    vm = vms / name
    tap = f"tap{node}"
    address = f"10.79.0.{node + 1}"
    if vm.exists():
        return {"id": name}
    vm.mkdir()
    (vm / "user-data").write_text(user_data)
    with tarfile.open(vm / "seed.tar", "w") as seed:
        for file in (vm / "user-data", Path(__file__).with_name("first_boot.sh")):
            seed.add(file, file.name)
    subprocess.run(["cp", "--sparse=always", disk, vm / "disk"], check=True)
    subprocess.run(f"ip tuntap add {tap} mode tap && ip link set {tap} master guests up", shell=True, check=True)
    command = ["linux.uml", f"umid={name}", f"uml_dir={vm}", "mem=1G", "ubd0=disk", "ubd1r=seed.tar", "root=/dev/ubda", "rw"]
    command += ["init=/first-boot", "con=null", "con0=null,fd:1", f"vec0:transport=tap,ifname={tap},gro=1", f"ADDRESS={address}"]
    with (vm / "console").open("w") as console:
        guest = subprocess.Popen(command, cwd=vm, stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True)
    (vm / "pid").write_text(str(guest.pid))
    (vm / "vm.json").write_text(json.dumps({"id": name, "owner": owner, "node": node, "address": address}))
    return {"id": name}


def delete(id: str) -> dict[str, Any]:
    if process := kernel(vms / id):
        os.killpg(process, signal.SIGKILL)
    for name in ("vm.json", "disk"):
        (vms / id / name).unlink(missing_ok=True)
    return {"gone": True}


def describe(file: Path) -> dict[str, Any]:
    return {**json.loads(file.read_text()), "state": "running" if kernel(file.parent) else "stopped"}


actions: dict[str, Any] = {
    "sizes": lambda: {"sizes": [{"name": "small", "vcpu": 1, "memory_mib": 768}]},
    "list": lambda: {"vms": [describe(file) for file in vms.glob("*/vm.json")]},
    "log": lambda id: {"log": (vms / id / "console").read_text(errors="replace")},
    "create": create,
    "delete": delete,
}
with (vms / "lock").open("w") as lock:
    fcntl.flock(lock, fcntl.LOCK_EX)
    print(json.dumps(actions[action](**json.load(sys.stdin)) if action in actions else {"error": "unsupported"}))
