"""Kubernetes' own control plane with a stand-in for the kubelet: `python kube_cluster.py FOLDER TOOLS PROGRAM`. Needs root.

FOLDER is new, TOOLS has etcd and the programs of Kubernetes, and PROGRAM is tidegate. It prints `ready`, and ends with all its
processes at SIGKILL. It has a network of its own that leads nowhere, in which the API server is on the loopback interface.
`FOLDER/enter COMMAND...` executes a command there, with kubectl, tidegate, a HOME and a kubeconfig. Pods reach it as 10.96.0.1.
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from kubelet import HOST, Kubelet

SET_UP = f"""mount -t tmpfs run /run; ip link set lo up; ip address add {HOST}/32 dev lo
ip link add pods address 02:00:00:00:00:01 type bridge; ip link set pods up; ip route add 10.96.0.0/16 dev pods src {HOST}
new() {{ n=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $n.key -out $n.crt "$@"; }}
new ca -subj /CN=ca
signed='-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE'
new server -subj /CN=server $signed -addext subjectAltName=IP:{HOST}
new admin -subj /O=system:masters/CN=admin $signed
mkdir image home; strip "$0" -o image/tidegate"""
API_SERVER = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={HOST} --advertise-address={HOST}
--service-cluster-ip-range=10.96.0.0/24 --authorization-mode=RBAC --client-ca-file=ca.crt --tls-cert-file=server.crt
--tls-private-key-file=server.key --service-account-key-file=server.crt --service-account-signing-key-file=server.key
--service-account-issuer=stand-in --kubelet-preferred-address-types=InternalIP --disable-admission-plugins=TaintNodesByCondition"""
CLIENT = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
CONTROLLERS = "statefulset,resourcequota,serviceaccount,disruption,namespace,persistentvolume-binder,pvc-protection"


def start(line: str) -> None:
    with open(line.split()[0] + ".log", "wb") as log:
        subprocess.Popen(line.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def serve(folder: Path, tools: Path, program: Path) -> None:
    os.chdir(folder)
    os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
    subprocess.run(["sh", "-ec", SET_UP, program], check=True)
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
    kubelet = Kubelet(folder)
    for _ in range(1500):
        with contextlib.suppress(OSError):
            if kubelet.call("GET", "namespaces/default/services/kubernetes"):
                break
        time.sleep(0.2)
    start(f"kube-scheduler {CLIENT}")
    start(f"kube-controller-manager {CLIENT} --controllers={CONTROLLERS} --flex-volume-plugin-dir=plugins")
    kubelet.register()
    print("ready", flush=True)
    kubelet.run()


if __name__ == "__main__":
    folder, tools, program = (Path(arg).resolve() for arg in sys.argv[1:])
    if os.getpid() == 1:
        serve(folder, tools, program)
    folder.mkdir(0o700)
    path = f"{os.defpath}:/usr/sbin:/usr/local/bin"
    variables = f"PATH='{folder}/image:{tools}:{path}' HOME='{folder}/home' KUBECONFIG='{folder}/kubeconfig'"
    (folder / "enter").touch(0o700)
    (folder / "enter").write_text(f'#!/bin/sh\nexec nsenter --net --target {os.getpid()} env -i {variables} "$@"\n')
    unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.execvpe("unshare", [*unshare, sys.executable, "-B", *sys.argv], {"PATH": path})
