"""A stand-in for the kubelet of one machine. It executes the first container of each Pod, with its user, variables and volumes.

Every image is this machine's /usr and /etc. One with `tidegate` in its name has the program too, and one with `missing` cannot be
pulled. A Pod has the address of its own Service, if there is one. NVIDIA's driver is mounted as on GKE. Only the size of a volume is
limited. There is no DNS, no `exec` and no `port-forward`.
"""

import base64
import contextlib
import itertools
import json
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from hosts import NVIDIA_SMI

HOST = "10.96.0.1"
FPGA = "example.com/fpga"
CAPACITY = {"cpu": "16", "memory": "64Gi", "ephemeral-storage": "1Ti", "pods": "110"}
CAPACITY |= {"nvidia.com/gpu": "2", "amd.com/gpu": "2", FPGA: "2"}
NETWORK = """ip netns add $0; ip link add $0 type veth peer name eth0 address $2 netns $0; ip link set $0 master pods up
ip -n $0 address add $1/16 dev eth0; ip -n $0 link set eth0 up; ip -n $0 link set lo up"""
ROOT = """hostname $HOSTNAME; mount -t tmpfs -o mode=755 root root; cd root; mkdir proc dev var; mkdir -m 1777 tmp var/tmp dev/shm
bind() { mkdir -p ".$2"; mount --bind -o "$3" "$1" ".$2"; }
for path in /usr /etc /bin /sbin /lib* /sys; do bind $path $path ro; done
for device in null zero random urandom fd stdin stdout stderr; do cp -a /dev/$device dev; done; mount -t proc proc proc"""


@dataclass
class Sandbox:
    """A Pod's network, directory and process on this machine."""

    name: str
    link: str
    address: str
    folder: Path
    process: subprocess.Popen[bytes] | None = None
    status: Any = None
    has_got_sigterm: bool = False

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def send(self, number: int) -> None:
        if self.process and self.is_running():
            subprocess.run(["pkill", f"-{number}", "--parent", str(self.process.pid)], check=False)


def find_overfilled_volume(pod: Any, sandbox: Sandbox) -> str | None:
    """Returns the kubelet's message if a volume exceeds its limit. A sparse file counts in full, so tests need little space."""
    for volume in pod["spec"].get("volumes", []):
        limit = volume.get("emptyDir", {}).get("sizeLimit", "")
        command = ["du", "-sb", sandbox.folder / "volumes" / volume["name"]]
        if limit.endswith("Gi"):
            used = subprocess.run(command, capture_output=True, check=False).stdout.split()[0]
            if int(used) > int(limit.removesuffix("Gi")) << 30:
                return f'Usage of EmptyDir volume "{volume["name"]}" exceeds the limit "{limit}". '
    return None


class Kubelet:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.tls = ssl.create_default_context(cafile=folder / "ca.crt")
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.tls.load_cert_chain(folder / "admin.crt", folder / "admin.key")
        self.sandboxes: dict[str, Sandbox] = {}
        self.numbers = itertools.count(257)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Calls the API server. Returns `None` if the object is gone or has been replaced."""
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(HTTPSConnection(HOST, 6443, context=self.tls)) as server:
            server.request(method, f"/api/v1/{path}", body and json.dumps(body), {"Content-Type": kind})
            response = server.getresponse()
            if response.status >= 300 and response.status not in (404, 409):
                raise OSError(f"{method} {path}: {response.read().decode()}")
            return json.load(response) if response.status < 300 else None

    def register(self) -> None:
        status = {"capacity": CAPACITY, "addresses": [{"type": "InternalIP", "address": HOST}]}
        labels = {"kubernetes.io/hostname": "machine", "topology.kubernetes.io/zone": "a"}
        self.call("POST", "nodes", {"metadata": {"name": "machine", "labels": labels}, "status": status})
        for number in range(8):
            spec = {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
            self.call("POST", "persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": spec})
        sandboxes = self.sandboxes

        class Logs(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                logs = [
                    sandbox.folder / "log"
                    for sandbox in list(sandboxes.values())
                    if sandbox.process and f"/{sandbox.name}/" in self.path
                ]
                self.send_response(200 if logs else 400)
                self.end_headers()
                self.wfile.writelines(log.read_bytes() for log in logs)

        server = ThreadingHTTPServer((HOST, 10250), Logs)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.folder / "server.crt", self.folder / "server.key")
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def run(self) -> None:
        while True:
            pods = {pod["metadata"]["uid"]: pod for pod in self.call("GET", "pods?fieldSelector=spec.nodeName=machine")["items"]}
            for gone in [self.sandboxes.pop(uid) for uid in self.sandboxes.keys() - pods.keys()]:
                gone.send(signal.SIGKILL)
                if gone.process:
                    gone.process.wait()
                subprocess.run(["sh", "-ec", "ip link delete $0; ip netns delete $0", gone.link], check=True)
                shutil.rmtree(gone.folder / "volumes", ignore_errors=True)
            for pod in pods.values():
                self.step(pod, f"namespaces/{pod['metadata']['namespace']}")
            time.sleep(0.3)

    def step(self, pod: Any, namespace: str) -> None:
        meta = pod["metadata"]
        container = pod["spec"]["containers"][0]
        sandbox = self.sandboxes.get(meta["uid"]) or self.admit(pod, namespace)
        path = f"{namespace}/pods/{meta['name']}"
        if "deletionTimestamp" in meta:
            if not sandbox.has_got_sigterm:
                sandbox.send(signal.SIGTERM)
                sandbox.has_got_sigterm = True
            if not sandbox.is_running() or time.time() > datetime.fromisoformat(meta["deletionTimestamp"]).timestamp():
                self.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}})
            return
        if pod["status"].get("reason") == "Evicted":
            return
        if sandbox.is_running() and (message := find_overfilled_volume(pod, sandbox)):
            self.evict(path, sandbox, message)
            return
        is_ready = False
        state: dict[str, Any] = {}
        if "missing" in container["image"]:
            phase = "Pending"
            state["waiting"] = {"reason": "ImagePullBackOff", "message": f"cannot pull {container['image']}"}
        elif sandbox.process and not sandbox.is_running() and pod["spec"]["restartPolicy"] == "Never":
            phase, reason = ("Failed", "Error") if sandbox.process.returncode else ("Succeeded", "Completed")
            state["terminated"] = {"exitCode": sandbox.process.returncode, "reason": reason}
        elif sandbox.is_running() and sandbox.status["containerStatuses"][0]["ready"]:
            return
        elif all(volumes := [self.volume(pod, namespace, volume, sandbox) for volume in pod["spec"].get("volumes", [])]):
            if not sandbox.is_running():
                self.start(pod, namespace, sandbox, dict(filter(None, volumes)))
            phase = "Running"
            state["running"] = {}
            is_ready = self.is_ready(container, sandbox)
        else:
            phase = "Pending"
            state["waiting"] = {"reason": "ContainerCreating"}
        status = {"phase": phase, "podIP": sandbox.address, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        status["containerStatuses"] = [{"name": container["name"], "ready": is_ready, "state": state}]
        if status != sandbox.status:
            self.call("PATCH", f"{path}/status", {"status": status})
            sandbox.status = status

    def evict(self, path: str, sandbox: Sandbox, message: str) -> None:
        """Ends a Pod as the eviction manager does: with the shortest grace period, and without deleting it."""
        assert sandbox.process
        sandbox.send(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            sandbox.process.wait(2)
        sandbox.send(signal.SIGKILL)
        sandbox.process.wait()
        self.call("PATCH", f"{path}/status", {"status": {"phase": "Failed", "reason": "Evicted", "message": message}})

    def admit(self, pod: Any, namespace: str) -> Sandbox:
        meta = pod["metadata"]
        number = next(self.numbers)
        services = [service["spec"] for service in self.call("GET", f"{namespace}/services")["items"]]
        selector = {"statefulset.kubernetes.io/pod-name": meta["name"]}
        own = (service["clusterIP"] for service in services if service.get("selector") == selector)
        address = next(own, f"10.96.{number // 256}.{number % 256}")
        sandbox = Sandbox(meta["name"], f"pod{number}", address, self.folder / "pods" / f"{meta['name']}.{number}")
        (sandbox.folder / "root").mkdir(parents=True)
        # The MAC address follows from the IP address, so ARP caches stay valid when a Pod is replaced.
        hardware = "02:00:" + bytes(map(int, address.split("."))).hex(":")
        subprocess.run(["sh", "-ec", NETWORK, sandbox.link, address, hardware], check=True)
        return self.sandboxes.setdefault(meta["uid"], sandbox)

    def volume(self, pod: Any, namespace: str, volume: Any, sandbox: Sandbox) -> tuple[str, Path] | None:
        """Fills a volume, and returns its name and folder. `None` while its Secret is missing."""
        folder = sandbox.folder / "volumes" / volume["name"]
        files = {}
        if "hostPath" in volume:
            return volume["name"], Path(volume["hostPath"]["path"])
        if claim := volume.get("persistentVolumeClaim"):
            folder = (
                self.folder / self.call("GET", f"{namespace}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            )
        elif "secret" in volume:
            secret = self.call("GET", f"{namespace}/secrets/{volume['secret']['secretName']}") or {}
            if not secret and not volume["secret"].get("optional"):
                return None
            files = {name: base64.b64decode(data).decode() for name, data in secret.get("data", {}).items()}
        elif "configMap" in volume:
            files = (self.call("GET", f"{namespace}/configmaps/{volume['configMap']['name']}") or {}).get("data", {})
        elif "projected" in volume and not folder.exists():
            request = {"spec": {"expirationSeconds": 86400}}
            token = self.call("POST", f"{namespace}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", request)
            files = {"token": token["status"]["token"], "ca.crt": (self.folder / "ca.crt").read_text()}
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o777)
        for name in sorted(files.keys() - os.listdir(folder), reverse=True):
            (folder / ".new").write_text(files[name])
            (folder / ".new").rename(folder / name)
        return volume["name"], folder

    def start(self, pod: Any, namespace: str, sandbox: Sandbox, volumes: dict[str, Path]) -> None:
        container = pod["spec"]["containers"][0]
        lines = [ROOT]
        security = pod["spec"].get("securityContext", {}) | container.get("securityContext", {})
        variables = {"PATH": f"/image:{os.defpath}:/usr/sbin", "HOSTNAME": sandbox.name}
        variables |= {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443"}
        for service in self.call("GET", f"{namespace}/services")["items"] if pod["spec"]["enableServiceLinks"] else []:
            variables[service["metadata"]["name"].upper().replace("-", "_") + "_SERVICE_HOST"] = service["spec"]["clusterIP"]
        variables |= {entry["name"]: entry.get("value", "") for entry in container.get("env", [])}
        if "tidegate" in container["image"]:
            lines.append(shlex.join(["bind", str(self.folder / "image"), "/image", "ro"]))
        for mount in container.get("volumeMounts", []):
            mode = "ro" if mount.get("readOnly") else "rw"
            lines.append(shlex.join(["bind", str(volumes[mount["name"]]), mount["mountPath"], mode]))
        # Create the device files, as a device plugin would.
        lines += [f"cp -a /dev/zero dev/fpga{n}" for n in range(int(container["resources"].get("limits", {}).get(FPGA, 0)))]
        if "nvidia.com/gpu" in container["resources"].get("limits", {}):
            lines.append("mount -t tmpfs -o mode=755 local usr/local; mkdir -p usr/local/nvidia/bin usr/local/nvidia/lib64")
            lines.append(f"echo {shlex.quote(NVIDIA_SMI)} | install /dev/stdin usr/local/nvidia/bin/nvidia-smi")
        if security.get("readOnlyRootFilesystem"):
            lines.append("mount -o remount,bind,ro .")
        lines.append(f'exec chroot --userspec={security.get("runAsUser", 0)}:{security.get("runAsGroup", 0)} . "$@"')
        unshare = ["ip", "netns", "exec", sandbox.link, "unshare", "--pid", "--fork", "--kill-child", "--mount", "--uts", "--ipc"]
        command = [*unshare, "sh", "-ec", "\n".join(lines), "sh", *container.get("command", []), *container.get("args", [])]
        with (sandbox.folder / "log").open("ab") as log:
            sandbox.process = subprocess.Popen(
                command, cwd=sandbox.folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def is_ready(self, container: Any, sandbox: Sandbox) -> bool:
        probe = container.get("readinessProbe", {}).get("httpGet")
        url = probe and f"{probe['scheme']}://{sandbox.address}:{probe['port']}{probe['path']}"
        return not url or subprocess.run(["curl", "-fskm1", "-o/dev/null", url], check=False).returncode == 0
