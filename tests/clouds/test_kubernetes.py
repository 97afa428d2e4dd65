"""Pods as nodes, on a real control plane and kubelet. The controllers are installed by the commands of the manual."""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kube_cluster import SIGNALS
from kube_images import TIDEGATE
from kube_machine import HOST

ROOT = Path(__file__).parents[2]
NODES = "kubectl -n tidegate-nodes"
SETTINGS = """poll = 0.25
schedule_timeout = 5
sizes.huge = {cpus = 64, memory = "1Gi"}
sizes.disk = {cpus = 4, memory = "1Gi", ephemeral_storage = "2Gi"}
sizes.fpga = {cpus = 1, memory = "1Gi", gpus = 2, gpu_resource = "example.com/fpga"}
"""
# It is seen above its request for some seconds, and then takes all memory.
HOG = "(head -c 300M /dev/zero; sleep 5; cat /dev/zero) | tail"
# With cgroup v2, Kubernetes has the kernel kill all processes of a container together. This imitates that with v1.
GROUP_KILL = """cd /sys/fs/cgroup/memory/kubepods/pod{pod}
echo 1 | tee memory.oom_control {container}/memory.oom_control
touch ~/../signals/{signal}.end
until grep -q 'under_oom 1' {container}/memory.oom_control; do sleep 0.1; done
kill -9 $(cat {container}/cgroup.procs) || true"""


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        command = [self.folder / "enter", "bash", "-eo", "pipefail", "-c", script]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=400, check=False)

    def sh(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self.sh(f"{line} -o json"))

    def until(self, line: str, is_wanted: Callable[[Any], bool]) -> Any:
        end = time.monotonic() + 180
        while not ((done := self.run(f"{line} -o json")).stdout and is_wanted(json.loads(done.stdout))):
            assert time.monotonic() < end, f"{line}: {done.stdout}{done.stderr}"
            time.sleep(0.2)
        return json.loads(done.stdout)

    def wait_for_reason(self, run: str, reason: str) -> None:
        """`run show` has the reasons of `run explain` without its forecasts, which take too long in an unoptimised program."""
        end = time.monotonic() + 180
        while reason not in (shown := self.sh(f"tidegate run show {run}")).partition("it waits:")[2]:
            assert time.monotonic() < end, shown
            time.sleep(0.2)

    def pool(self, name: str, size: str = "small", **settings: Any) -> None:
        pool = {"type": "amlcompute", "name": name, "size": size, "max_instances": 3, "idle_time_before_scale_down": 0}
        (self.folder / "pool.yml").write_text(json.dumps(pool | {"tidegate": {"provider": "kubernetes", **settings}}))
        self.sh("tidegate pool apply pool.yml")

    def submit(self, name: str, command: str, count: int = 1, options: str = "") -> None:
        """Submits a run to the pool of the same name, unless `options` name another. In its command, `hold` blocks until `finish` is called."""
        hold = f"hold() {{ until curl -fs {SIGNALS}/{name}.end; do sleep 0.5; done; }}; "
        (self.folder / "job.yml").write_text(json.dumps({"command": hold + command, "compute": name}))
        self.sh(f"tidegate submit job.yml --name {name} {options}" + (f" --count {count}" if count > 1 else ""))

    def running(self, pool: str, count: int) -> Any:
        self.until(f"tidegate pool show {pool}", lambda shown: shown["nodes"]["running"] == count)
        return self.json(f"{NODES} get pods")["items"]

    def finish(self, name: str, state: str = "Completed") -> Any:
        """Lets a run end, and waits until nothing of it is left."""
        (self.folder / "signals" / f"{name}.end").touch()
        run = self.until(f"tidegate run show {name}", lambda run: run["state"] in ("Completed", "Failed", "Canceled"))
        assert run["state"] == state, run
        self.until("tidegate node list", lambda nodes: not nodes["items"])
        self.until(f"{NODES} get pods,secrets", lambda left: not left["items"])
        return run

    def kill_leader(self) -> None:
        leader = self.sh("""tidegate controller list | awk '$3 == "leads" { print substr($1, 2) }'""").strip()
        self.sh(f"kubectl -n tidegate delete pod controller-{leader} --force")
        self.until("kubectl -n tidegate get pods", lambda pods: json.dumps(pods).count('"ready": true') == 3)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("kubernetes") / "cluster"
    start = [
        sys.executable,
        "-B",
        ROOT / "tests/clouds/kube_cluster.py",
        folder,
        os.environ["KUBE_TOOLS"],
        os.environ["TIDEGATE_BIN"],
    ]
    with subprocess.Popen(start, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout and server.stdout.readline() == "ready\n"
        manifests = shutil.copytree(ROOT / "packaging/kubernetes", folder / "packaging/kubernetes")
        (manifests / "providers.toml").write_text((manifests / "providers.toml").read_text() + SETTINGS)
        cluster = Cluster(folder)
        page = (ROOT / "docs/operate/kubernetes.md").read_text()
        cluster.sh("".join(re.findall(r"`make test-kubernetes` runs it -->\n```sh\n(.*?)```", page, re.DOTALL)))
        yield cluster


def test_a_pool_scales_up_and_back_to_zero_and_survives_a_failover(cluster: Cluster) -> None:
    cluster.pool("three", image=TIDEGATE)
    cluster.submit("three", '[ "$NVIDIA_VISIBLE_DEVICES" = void ] && [ ! -e /var/run/secrets ] && hold', 3)
    pods = cluster.running("three", 3)
    assert [pod["spec"]["containers"][0]["resources"]["limits"] for pod in pods] == [{"cpu": "2", "memory": "4Gi"}] * 3
    assert "tdg1." not in json.dumps(pods)
    cluster.kill_leader()
    assert [pod["metadata"]["uid"] for pod in cluster.running("three", 3)] == [pod["metadata"]["uid"] for pod in pods]
    assert len(cluster.finish("three")["attempts"]) == 1


def test_a_run_continues_through_a_rolling_restart_of_the_controllers(cluster: Cluster) -> None:
    cluster.pool("rolling", image=TIDEGATE)
    cluster.submit("rolling", "hold")
    cluster.running("rolling", 1)
    cluster.sh("kubectl -n tidegate rollout restart statefulset controller")
    cluster.sh("kubectl -n tidegate rollout status statefulset controller --timeout 5m")
    assert len(cluster.finish("rolling")["attempts"]) == 1


def test_the_template_runs_under_restricted_pod_security_and_doctor_advises_on_pods(cluster: Cluster) -> None:
    enforce = "kubectl label --overwrite namespace tidegate-nodes pod-security.kubernetes.io/enforce="
    cluster.sh(f"{enforce}restricted")
    cluster.pool("restricted", image=TIDEGATE)
    cluster.submit("restricted", "grep -q 'CapEff:.0*$' /proc/self/status && grep -q 'Seccomp:.2' /proc/self/status && hold")
    report = cluster.until("tidegate doctor", lambda report: any(item["check"] == "cgroups" for item in report["items"]))
    [finding] = [item for item in report["items"] if item["check"] == "cgroups"]
    assert "Pod" in finding["remedy"] and "systemd" not in finding["remedy"]
    cluster.finish("restricted")
    cluster.sh(f"{enforce}baseline")


@pytest.mark.parametrize(("name", "attempts_of_neighbour"), [("single", 1), ("group", 2)])
def test_only_the_run_that_takes_a_pods_memory_fails(cluster: Cluster, name: str, attempts_of_neighbour: int) -> None:
    cluster.pool(name, "disk", image=TIDEGATE)
    share = f"--pool {name} --cpus 1 --memory 200Mi"
    cluster.submit(f"{name}-neighbour", "hold", options=share)
    cluster.submit(name, f"hold; {HOG}", options=share)
    for run in name, f"{name}-neighbour":
        cluster.until(f"tidegate run show {run}", lambda run: run["state"] == "Running")
    [pod] = cluster.running(name, 1)
    if name == "group":
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        cluster.sh(GROUP_KILL.format(pod=pod["metadata"]["uid"], container=container, signal=name))
    else:
        (cluster.folder / "signals" / f"{name}.end").touch()

    hog = cluster.until(f"tidegate run show {name}", lambda run: run["state"] == "Failed")
    assert len(hog["attempts"]) == 1 and hog["result"].startswith("out of memory"), hog
    assert len(cluster.finish(f"{name}-neighbour")["attempts"]) == attempts_of_neighbour


def test_a_secret_whose_pod_was_never_created_is_removed(cluster: Cluster) -> None:
    cluster.pool("left", image=TIDEGATE)
    cluster.submit("left", "hold")
    labels = cluster.running("left", 1)[0]["metadata"]["labels"]
    cluster.finish("left")
    for name, changed in ("foreign", {"tidegate-owner": "other"}), ("left", {}):
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "labels": labels | changed}}
        cluster.sh(f"echo '{json.dumps(secret)}' | {NODES} create -f -")
    cluster.until(f"{NODES} get secrets", lambda secrets: len(secrets["items"]) == 1)
    cluster.sh(f"{NODES} delete secret foreign")


def test_a_pod_eviction_gives_the_run_notice_to_checkpoint(cluster: Cluster) -> None:
    cluster.pool("train", image=TIDEGATE)
    save = "grep -q evicted $TIDEGATE_NOTICE_FILE && touch .new && mv .new saved; exit 1"
    cluster.submit("train", f"cd $TIDEGATE_CHECKPOINT_DIR; [ -e saved ] && exit; trap '{save}' TERM; echo armed; sleep 600 & wait")
    name = cluster.running("train", 1)[0]["metadata"]["name"]
    cluster.sh("until tidegate run logs train | grep armed; do sleep 0.1; done")
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    cluster.sh(f"echo '{eviction}' | kubectl create --raw /api/v1/namespaces/tidegate-nodes/pods/{name}/eviction -f -")
    assert len(cluster.finish("train")["attempts"]) == 2


def test_a_run_that_overfills_its_volume_fails_with_the_message_of_the_kubelet(cluster: Cluster) -> None:
    cluster.pool("full", "disk", image=TIDEGATE, disk_gb=8)
    cluster.submit("full", "hold; fallocate -l 9G large; sleep 600")
    assert cluster.running("full", 1)[0]["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] == "2Gi"
    run = cluster.finish("full", "Failed")
    assert len(run["attempts"]) == 1 and "Usage of EmptyDir volume" in run["result"]


def test_a_run_finds_the_driver_where_gke_mounts_it(cluster: Cluster) -> None:
    cluster.pool("driver", "gpu", image=TIDEGATE)
    cluster.submit("driver", 'nvidia-smi -L && [ "$LD_LIBRARY_PATH" = /usr/local/nvidia/lib64 ]')
    cluster.finish("driver")


def test_an_unschedulable_pod_triggers_the_fallback_pool_after_a_failover(cluster: Cluster) -> None:
    cluster.pool("other", image=TIDEGATE)
    cluster.pool("huge", "huge", fallbacks=["other"])
    cluster.submit("huge", "true")
    cluster.until(f"{NODES} get pods", lambda pods: bool(pods["items"]))
    cluster.kill_leader()
    assert cluster.finish("huge")["pool"] == "other"
    assert "Insufficient cpu" in str(cluster.json("tidegate pool show huge")["last_failure"])


def test_a_pod_downloads_the_program_and_has_the_devices_of_its_size(cluster: Cluster) -> None:
    with pytest.raises(AssertionError, match="has 1 of nvidia.com/gpu"):
        cluster.pool("fpga", "gpu", accelerator="amd")
    cluster.pool("fpga", "fpga", accelerator={"kind": "fpga", "devices": "/dev/fpga*"})
    cluster.submit("fpga", '[ "$TIDEGATE_DEVICES" = /dev/fpga0,/dev/fpga1 ]')
    cluster.finish("fpga")
    assert "/dev/fpga*" in cluster.sh("tidegate pool show fpga")


def test_a_serverless_run_gets_the_smallest_size_if_none_has_a_price(cluster: Cluster) -> None:
    assert "kubernetes-small" in cluster.sh(
        "mkdir none; cd none; tidegate submit --dry-run --pool serverless --cpus 1 -- true 2>&1"
    )


@pytest.mark.parametrize(("key", "value", "message"), [("image", "missing", "ImagePullBackOff"), ("setup", "ls /nope", "/nope")])
def test_a_waiting_run_reports_why_no_pod_joins(cluster: Cluster, key: str, value: str, message: str) -> None:
    cluster.pool(key, **{"image": TIDEGATE, key: value})
    cluster.submit(key, "true")
    cluster.wait_for_reason(key, message)
    cluster.sh(f"tidegate run cancel {key}")
    cluster.finish(key, "Canceled")


def test_a_kubernetes_resource_quota_is_treated_as_quota(cluster: Cluster) -> None:
    cluster.sh(f"{NODES} create quota team --hard=requests.cpu=2500m")
    cluster.until(f"{NODES} get quota team", lambda quota: "used" in quota["status"])
    cluster.pool("quota", image=TIDEGATE)
    cluster.submit("quota", "hold", 2)
    cluster.wait_for_reason("quota", "exceeded quota: team")
    assert len(cluster.running("quota", 1)) == 1
    assert "pool quota can have 1 of its 3" in cluster.run("tidegate provider check kubernetes").stdout
    cluster.finish("quota")
    cluster.sh(f"{NODES} delete quota team")


def test_every_permission_of_the_rbac_role_is_required(cluster: Cluster) -> None:
    rules = cluster.json(f"{NODES} get role tidegate")["rules"]
    rights = [rule | {"verbs": [verb]} for rule in rules for verb in rule["verbs"]]
    for right in rights:
        cluster.sh(f"{NODES} patch role tidegate -p '{json.dumps({'rules': [other for other in rights if other != right]})}'")
        message = f'cannot {right["verbs"][0]} resource "{right["resources"][0]}"'
        cluster.until("tidegate provider check kubernetes", lambda found, message=message: message in str(found))
    cluster.sh(f"{NODES} patch role tidegate -p '{json.dumps({'rules': rules})}'")
    cluster.until("tidegate provider check kubernetes", lambda found: all(item["result"] == "ok" for item in found["items"]))


def test_a_server_outside_the_cluster_validates_kubeconfigs_and_pod_templates(cluster: Cluster) -> None:
    token = cluster.sh("kubectl -n tidegate create token controller").strip()
    printed = {"name": "PRINTED", "value": json.dumps({"status": {"token": token}})}
    key = base64.b64encode((cluster.folder / "admin.key").read_bytes()).decode()
    # The user, more keys of the cluster, a change of the template, and what the check says.
    cases: list[tuple[Any, Any, tuple[str, str], str]] = [
        ({"client-certificate": "admin.crt", "client-key-data": key}, {}, ("", ""), "is accepted"),
        ({"exec": {"command": "printenv", "args": ["PRINTED"], "env": [printed]}}, {}, ("", ""), "is accepted"),
        ({"token": "wrong"}, {}, ("", ""), "wrong or have expired"),
        ({"token": token}, {"certificate-authority": "admin.crt"}, ("", ""), "does not trust"),
        ({"token": token}, {"insecure-skip-tls-verify": True}, ("", ""), "is not supported"),
        ({"token": token}, {}, ("env:", "envs:"), 'unknown field "spec.containers[0].envs"'),
        ({"token": token}, {}, ("spec:", "spec:\n  restartPolicy: Always"), "remove `.spec.restartPolicy`"),
    ]
    file = ""
    for n, (user, cluster_keys, change, _) in enumerate(cases):
        config = json.loads((cluster.folder / "kubeconfig").read_text())
        config["users"][0]["user"] = user
        config["clusters"][0]["cluster"] |= cluster_keys
        (cluster.folder / f"k{n}").touch(0o600)
        (cluster.folder / f"k{n}").write_text(json.dumps(config))
        (cluster.folder / f"t{n}").write_text((ROOT / "packaging/kubernetes/pod.yaml").read_text().replace(*change))
        file += f"[providers.p{n}]\nkind = 'kubernetes'\nnamespace = 'tidegate-nodes'\ncredentials.kubeconfig = 'k{n}'\n"
        file += f"template = 't{n}'\nsizes.s = {{cpus = 1, memory = '1Gi', gpus = 1}}\n"
    (cluster.folder / "outside.toml").write_text(file)
    cluster.sh(f"""export HOME=$PWD/outside; tidegate up --config outside.toml --http {HOST}:0 -o json >up.json &
        trap 'kill $!; wait' EXIT; until [ -s up.json ]; do kill -0 $!; sleep 0.1; done
        for n in $(seq 0 {len(cases) - 1}); do tidegate provider check p$n >said$n 2>&1 || true; done""")
    for n, (*_, message) in enumerate(cases):
        found = " ".join((cluster.folder / f"said{n}").read_text().split())
        assert message in found and token not in found


def test_a_controller_that_has_lost_its_volume_waits_to_be_replaced(cluster: Cluster) -> None:
    cluster.sh("""kubectl -n tidegate delete pvc/data-controller-2 pod/controller-2
        until kubectl -n tidegate logs controller-2 | grep 'this volume is new'; do sleep 0.2; done
        mkdir bundles; tidegate controller add --replaces 2 --out bundles/c2.join
        kubectl -n tidegate create secret generic bundles --from-file bundles""")
    cluster.until("tidegate controller list", lambda members: [member["id"] for member in members["items"]] == [1, 3, 4])
