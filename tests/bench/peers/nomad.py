"""Nomad with three servers and one client, driven over its HTTP API."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cluster import SLOTS, JsonApi, ReplicatedCluster, wait_until

# Agent N listens at these ports plus N.
HTTP_PORT, RPC_PORT, SERF_PORT = 18330, 18340, 18350
CLIENT = 4
TASK_MHZ, TASK_MIB = 100, 64

# The fingerprinters of clouds would ask their metadata addresses, and the others look for local services.
DENIED_FINGERPRINTERS = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
CLIENT_CONFIG = {
    "enabled": True,
    "servers": [f"127.0.0.1:{RPC_PORT + number}" for number in ReplicatedCluster.SERVERS],
    "network_interface": "lo",
    "cpu_total_compute": SLOTS * TASK_MHZ,
    "memory_total_mb": SLOTS * TASK_MIB,
    # The directories of finished tasks are not collected during a measurement.
    "gc_max_allocs": 100_000,
    "gc_disk_usage_threshold": 100,
    "gc_inode_usage_threshold": 100,
    "options": {"driver.allowlist": "raw_exec", "fingerprint.denylist": DENIED_FINGERPRINTERS},
}
SERVER_CONFIG = {
    "enabled": True,
    "bootstrap_expect": len(ReplicatedCluster.SERVERS),
    # This is the setting with the shortest election time-outs.
    "raft_multiplier": 1,
    "server_join": {
        "retry_join": [f"127.0.0.1:{SERF_PORT + number}" for number in ReplicatedCluster.SERVERS],
        "retry_interval": "1s",
    },
}


class Nomad(ReplicatedCluster):
    """Runs tasks with `raw_exec`, the driver that isolates least, and without logs, TLS or ACLs."""

    def __init__(self, work: Path, program: Path) -> None:
        super().__init__(work)
        self.program = program
        self.apis = {number: JsonApi(HTTP_PORT + number) for number in self.SERVERS}

    def start(self) -> None:
        for number in self.SERVERS:
            self.start_server(number)
        wait_until("Nomad's servers", self.find_leader)
        self.start_agent("client", CLIENT, {"client": CLIENT_CONFIG, "plugin": [{"raw_exec": [{"config": [{"enabled": True}]}]}]})
        wait_until("Nomad's client", lambda: any(node["Status"] == "ready" for node in self.call("nodes")))

    def stop(self) -> None:
        # An orderly stop can take many seconds, and would leave the cgroups behind just the same.
        for daemon in self.daemons.values():
            daemon.kill()

    def start_server(self, number: int) -> None:
        self.apis[number].connection.close()
        self.start_agent(f"server{number}", number, {"server": SERVER_CONFIG, "autopilot": {"server_stabilization_time": "1s"}})

    def start_agent(self, name: str, number: int, role: dict[str, object]) -> None:
        config = {
            "name": name,
            "data_dir": str(self.work / name),
            "log_level": "warn",
            "disable_update_check": True,
            "bind_addr": "127.0.0.1",
            "advertise": dict.fromkeys(("http", "rpc", "serf"), "127.0.0.1"),
            "ports": {"http": HTTP_PORT + number, "rpc": RPC_PORT + number, "serf": SERF_PORT + number},
            "consul": dict.fromkeys(("auto_advertise", "server_auto_join", "client_auto_join"), False),
            **role,
        }
        path = self.work / f"{name}.json"
        path.write_text(json.dumps(config))
        self.spawn(name, self.program, "agent", "-config", path)

    def find_leader(self) -> int | None:
        health = self.call("operator/autopilot/health")
        if not health["Healthy"] or health["FailureTolerance"] != 1:
            return None
        leader = next(int(server["Address"].split(":")[1]) - RPC_PORT for server in health["Servers"] if server["Leader"])
        self.prefer_server(leader)
        return leader

    def submit(self, name: str, script: str, count: int) -> None:
        self.call("jobs", {"Job": build_job(name, script, count)})

    def submit_waiting(self, name: str) -> None:
        constraint = {"LTarget": "${meta.missing}", "Operand": "=", "RTarget": "1"}
        self.call("jobs", {"Job": {**build_job(name, "true", 1), "Constraints": [constraint]}})

    def count_unfinished(self) -> int:
        return sum(job["Status"] != "dead" for job in self.call("jobs"))

    def call(self, path: str, body: object = None) -> Any:
        return self.apis[self.alive[0]].call(f"/v1/{path}", body)


def build_job(name: str, script: str, count: int) -> dict[str, object]:
    task = {
        "Name": "task",
        "Driver": "raw_exec",
        "Config": {"command": "/bin/sh", "args": ["-c", script]},
        "Resources": {"CPU": TASK_MHZ, "MemoryMB": TASK_MIB},
        "LogConfig": {"Disabled": True, "MaxFiles": 1, "MaxFileSizeMB": 1},
    }
    group = {"Name": "group", "Count": count, "EphemeralDisk": {"SizeMB": 10}, "Tasks": [task]}
    return {"ID": name, "Type": "batch", "TaskGroups": [group]}


@contextmanager
def remove_new_cgroups() -> Iterator[None]:
    """Removes the cgroups that Nomad's client creates during the block, and leaves behind when it stops."""

    def find_roots() -> set[Path]:
        return {path for pattern in ("nomad.slice", "*/nomad") for path in Path("/sys/fs/cgroup").glob(pattern)}

    existing = find_roots()
    try:
        yield
    finally:
        for root in find_roots() - existing:
            for directory in sorted(root.glob("**"), reverse=True):
                if directory.is_dir():
                    directory.rmdir()
