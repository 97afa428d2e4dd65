"""The machine of the Kubernetes tests: namespaces and cgroups of its own, in which a kubelet changes no setting of the host.

It needs root and cgroup v1. Its network leads nowhere.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

HOST = "10.200.0.1"
#: The kubelet reports this many CPUs, so that the sizes of the manual fit on a small machine.
CPUS = 16
#: The kubelet insists on these values. It gets private files that have them.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
UNSHARE = ["unshare", "--net", "--pid", "--mount", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child", "--mount-proc"]
# Only the settings below /proc/sys/net belong to the namespaces, so all others are read-only.
MOUNTS = """hostname machine
mount --bind /proc/sys /proc/sys; mount --bind /proc/sys/net /proc/sys/net; mount -o remount,bind,ro /proc/sys
mount -t sysfs -o ro sysfs /sys; mount -t tmpfs cgroup /sys/fs/cgroup; mount --bind /dev/null /dev/kmsg
for path in /run /var/log /opt /usr/libexec; do mount -t tmpfs tmpfs $path; done
mkdir lib; mount --bind lib /var/lib"""
NETWORK = f"""ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward
ip link add outside type veth peer name nowhere; ip link set outside up; ip link set nowhere up
ip address add {HOST}/24 dev outside; ip route add default via 10.200.0.254"""


def list_hierarchies() -> dict[str, str]:
    """Returns the cgroup of this process in each hierarchy of cgroup v1, by its controllers."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {controllers: path for _, controllers, path in lines if controllers}


def locate_hierarchy(controllers: str) -> Path:
    return Path("/sys/fs/cgroup", controllers.removeprefix("name="))


@contextlib.contextmanager
def enter_new_cgroups() -> Iterator[None]:
    """Moves this process into a child of each of its cgroups, and removes those with all their children afterwards."""
    with contextlib.ExitStack() as stack:
        for controllers, path in list_hierarchies().items():
            parent = locate_hierarchy(controllers) / path.lstrip("/")
            child = parent / f"tidegate-kubernetes-{os.getpid()}"
            child.mkdir()
            stack.callback(remove_cgroup, child)
            if controllers == "cpuset":
                for name in "cpuset.cpus", "cpuset.mems":
                    (child / name).write_text((parent / name).read_text())
            (child / "cgroup.procs").write_text("0")
            stack.callback((parent / "cgroup.procs").write_text, "0")
        yield


def remove_cgroup(cgroup: Path) -> None:
    deadline = time.monotonic() + 60
    for directory, _, _ in os.walk(cgroup, topdown=False):
        # The processes of a PID namespace take a moment to die after its first one.
        while Path(directory, "tasks").read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        os.rmdir(directory)


def run_shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def set_up() -> None:
    """Prepares the new namespaces, with files in the current directory."""
    assert os.getpid() == 1, "the mounts must be private"
    run_shell(MOUNTS)
    for controllers in list_hierarchies():
        place = locate_hierarchy(controllers)
        place.mkdir()
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        run_shell(f"mount -t cgroup -o {options} cgroup {place}")
        for name in controllers.split(",") if "," in controllers else []:
            place.with_name(name).symlink_to(place)

    Path("settings").mkdir()
    for name, value in KERNEL_SETTINGS.items():
        private = Path("settings", name.replace("/", "."))
        private.write_text(f"{value}\n")
        run_shell(f"mount --bind {private} /proc/sys/{name}")
    imitate_cpus()
    run_shell(f"mount --make-rshared /; {NETWORK}")


def imitate_cpus() -> None:
    """The kubelet counts all these directories, but puts only those with a topology into its cpuset, which must be real."""
    real = sorted(os.sched_getaffinity(0))
    run_shell("mount -t tmpfs system /sys/devices/system")
    cpus = Path("/sys/devices/system/cpu")
    for number in range(CPUS):
        (cpus / f"cpu{number}").mkdir(parents=True)
    for number in real:
        topology = cpus / f"cpu{number}/topology"
        topology.mkdir(parents=True)
        (topology / "core_id").write_text(f"{number}\n")
        (topology / "physical_package_id").write_text("0\n")
    (cpus / "online").write_text(",".join(map(str, real)) + "\n")
