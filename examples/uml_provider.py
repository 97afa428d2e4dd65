#!/usr/bin/env python3
"""A provider whose VMs are User-Mode Linux guests: `uml_provider.py FOLDER BRIDGE ACTION`. See docs/reference/clouds.md."""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

vms, bridge, action = Path(sys.argv[1]), sys.argv[2], sys.argv[3]
INIT = """#!/bin/sh
export PATH=/usr/sbin:/usr/bin HOME=/mnt
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t cgroup2 cgroup2 /sys/fs/cgroup
cp {folder}/user-data /dev/user-data; for folder in /mnt /tmp /var/tmp; do mount -t tmpfs tmp $folder; done
ip link set lo up; ip address add {address}/16 dev vec0; ip link set vec0 up
sh /dev/user-data & exec sleep infinity"""


def describe(folder: Path) -> dict[str, Any]:
    is_on = subprocess.run(["pgrep", "-f", f"umid={folder.name} "], capture_output=True, check=False).returncode == 0
    return {**json.loads((folder / "vm.json").read_text()), "state": "running" if is_on else "stopped"}


def create(name: str, owner: str, node: int, user_data: str, **_: object) -> dict[str, Any]:
    folder, tap, address = vms / name, f"tg{node}", f"10.79.{1 + node // 250 % 250}.{1 + node % 250}"
    if not folder.exists():  # The same name again is the same VM.
        folder.mkdir(mode=0o700, parents=True)
        (folder / "vm.json").write_text(json.dumps({"id": name, "owner": owner, "node": node, "address": address}))
        (folder / "user-data").write_text(user_data)
        (folder / "init").write_text(INIT.format(folder=folder, address=address))
        (folder / "init").chmod(0o700)
        subprocess.run(f"ip tuntap add {tap} mode tap && ip link set {tap} master {bridge} up", shell=True, check=True)
        kernel = f"linux.uml umid={name} mem=1G rootfstype=hostfs ro init={folder}/init con=null con0=null,fd:1 quiet"
        with (folder / "console").open("w") as log:
            args = [*kernel.split(), f"vec0:transport=tap,ifname={tap},gro=1"]
            subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    return {"id": name}


def delete(id: str) -> dict[str, Any]:
    is_on = subprocess.run(["pkill", "-KILL", "-f", f"umid={id} "], check=False).returncode == 0
    if not is_on and (vms / id).exists():
        subprocess.run(["ip", "link", "delete", f"tg{describe(vms / id)['node']}"], capture_output=True, check=False)
        shutil.rmtree(vms / id)
    return {"gone": not is_on}


actions: dict[str, Any] = {
    "sizes": lambda: {"sizes": [{"name": "small", "vcpu": 1, "memory_mib": 512, "price": 0.01}]},
    "list": lambda: {"vms": [describe(file.parent) for file in vms.glob("*/vm.json")]},
    "log": lambda id: {"log": (vms / id / "console").read_text(errors="replace")},
    "create": create,
    "delete": delete,
}
print(json.dumps(actions[action](**json.load(sys.stdin)) if action in actions else {"error": "unsupported"}))
