"""A Kubernetes cluster of one machine, with a real kubelet and containerd: `python kube_cluster.py FOLDER TOOLS PROGRAM`.

FOLDER is new, TOOLS has the programs of Kubernetes in `bin` and those of Debian in `usr`, and PROGRAM is tidegate. It prints
`ready`, and ends with all its processes when its standard input is closed. `FOLDER/enter COMMAND...` executes a command in its
namespaces, with kubectl, tidegate, a HOME and a kubeconfig. Pods can fetch the files in `FOLDER/signals` from `SIGNALS`.
"""

import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import kube_images
import kube_machine
from kube_machine import HOST, run_shell

SIGNALS = f"http://{HOST}:8000"
PODS = "10.244.0.0/24"
RUNTIME = "/run/containerd/containerd.sock"
KEYS = f"""new() {{ n=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $n.key -out $n.crt "$@"; }}
new ca -subj /CN=ca
signed='-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE'
new server -subj /CN=server $signed -addext subjectAltName=IP:{HOST},IP:10.96.0.1
new admin -subj /O=system:masters/CN=admin $signed"""
API_SERVER = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={HOST} --advertise-address={HOST}
--service-cluster-ip-range=10.96.0.0/24 --authorization-mode=RBAC --client-ca-file=ca.crt --tls-cert-file=server.crt
--tls-private-key-file=server.key --service-account-key-file=server.crt --service-account-signing-key-file=server.key
--service-account-issuer=test --kubelet-preferred-address-types=InternalIP --disable-admission-plugins=TaintNodesByCondition
--kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key"""
CLIENT = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
CONTROLLERS = """statefulset,resourcequota,serviceaccount,disruption,namespace,persistentvolume-binder,pvc-protection,\
endpointslice,root-ca-cert-publisher"""
# With these values, kube-proxy leaves the kernel's table of connections and its own OOM score alone.
PROXY = f"""kube-proxy --kubeconfig=kubeconfig --proxy-mode=iptables --cluster-cidr={PODS} --conntrack-max-per-core=0
--conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 --oom-score-adj=0"""
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{kube_images.PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {{ bin_dir = "TOOLS/usr/lib/cni", conf_dir = "/opt/cni" }}
"""
POD_NETWORK = {"type": "ptp", "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": "ca.crt"}},
    "containerRuntimeEndpoint": f"unix://{RUNTIME}",
    "cgroupDriver": "cgroupfs",
    "protectKernelDefaults": True,
    "oomScoreAdj": 0,
    "featureGates": {"KubeletInUserNamespace": True},
    "failSwapOn": False,
    "resolvConf": "",
    "evictionHard": {"memory.available": "10Mi", "nodefs.available": "10Mi"},
    "imageGCHighThresholdPercent": 100,
    "volumeStatsAggPeriod": "2s",
    "syncFrequency": "5s",
}


def start(line: str, name: str = "") -> None:
    with open(f"{name or line.split()[0]}.log", "wb") as log:
        subprocess.Popen(line.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def wait_until(script: str) -> None:
    deadline = time.monotonic() + 300
    while (done := subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)).returncode:
        assert time.monotonic() < deadline, f"{script}: {done.stderr}; see the logs in {Path.cwd()}"
        time.sleep(0.5)


def start_control_plane() -> None:
    subprocess.run(["sh", "-ec", KEYS], check=True, capture_output=True)
    config = {
        "current-context": "it",
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
        "clusters": [{"name": "it", "cluster": {"server": f"https://{HOST}:6443", "certificate-authority": "ca.crt"}}],
        "users": [{"name": "it", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
    }
    Path("kubeconfig").touch(0o600)
    Path("kubeconfig").write_text(json.dumps(config))
    start("etcd --data-dir=/run/etcd")
    start(API_SERVER)
    wait_until("kubectl get service kubernetes")
    start(f"kube-scheduler {CLIENT}")
    start(f"kube-controller-manager {CLIENT} --controllers={CONTROLLERS} --root-ca-file=ca.crt --flex-volume-plugin-dir=plugins")


def start_node(tools: Path) -> None:
    Path("/opt/cni").mkdir()
    Path("/opt/cni/pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [POD_NETWORK]}))
    Path("containerd.toml").write_text(CONTAINERD.replace("TOOLS", str(tools)))
    start("containerd --config containerd.toml")
    kube_images.write_images(Path("images.tar"), Path("bin/tidegate"))
    wait_until("ctr --namespace k8s.io images import images.tar; rm images.tar")

    Path("kubelet.json").write_text(json.dumps(KUBELET))
    start(f"kubelet --config=kubelet.json --kubeconfig=kubeconfig --node-ip={HOST} --node-labels=topology.kubernetes.io/zone=a")
    wait_until("kubectl wait --for=condition=Ready node/machine")
    start(PROXY)
    start(f"{tools}/bin/python -B {Path(__file__).with_name('kube_devices.py')}", "devices")
    wait_until("kubectl get node machine -o jsonpath={.status.allocatable} | grep fpga | grep -q gpu")


def create_volumes() -> None:
    on_machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(8):
        path = Path(f"/var/lib/volumes/{number}")
        path.mkdir(parents=True)
        spec: dict[str, Any] = {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(path)}}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [on_machine]}}
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"volume-{number}"}, "spec": spec}
        subprocess.run(["kubectl", "create", "-f", "-"], input=json.dumps(volume).encode(), stdout=subprocess.DEVNULL, check=True)


def reap_orphans() -> None:
    """The shims of containerd become children of the first process."""
    while True:
        os.wait()


def serve(tools: Path, program: Path) -> None:
    kube_machine.set_up()
    run_shell(f"mkdir bin home signals; strip '{program}' -o bin/tidegate")
    start_control_plane()
    start_node(tools)
    create_volumes()
    start(f"{sys.executable} -m http.server --bind {HOST} --directory signals 8000", "signals")
    threading.Thread(target=reap_orphans, daemon=True).start()
    print("ready", flush=True)
    sys.stdin.read()


def main() -> None:
    folder, tools, program = (Path(arg).resolve() for arg in sys.argv[1:])
    if os.getpid() == 1:
        return serve(tools, program)

    folder.mkdir(0o700)
    path = f"{folder}/bin:{tools}/usr/bin:{tools}/usr/sbin:{os.defpath}:/usr/sbin:{tools}/bin"
    variables = {"PATH": path, "HOME": f"{folder}/home", "KUBECONFIG": f"{folder}/kubeconfig"}
    command = [*kube_machine.UNSHARE, sys.executable, "-B", Path(__file__).resolve(), folder, tools, program]
    with kube_machine.enter_new_cgroups(), subprocess.Popen(command, cwd=folder, env=variables) as unshare:
        namespaces = f"--target {unshare.pid} --net --mount --cgroup --pid=/proc/{unshare.pid}/ns/pid_for_children --wd"
        assignments = " ".join(f"{name}='{value}'" for name, value in variables.items())
        (folder / "enter").touch(0o700)
        (folder / "enter").write_text(f'#!/bin/sh\nexec nsenter {namespaces} env -i {assignments} "$@"\n')
    sys.exit(unshare.returncode)


if __name__ == "__main__":
    main()
