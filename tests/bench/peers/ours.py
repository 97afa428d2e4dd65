"""Tidegate, in the form that is most like each peer."""

import json
from pathlib import Path
from typing import Any

from cluster import SLOTS, Cluster, JsonApi, ReplicatedCluster, wait_until
from sandbox import BenchmarkError
from slurm import SbatchCluster

# Controller N listens at these ports plus N.
HTTP_PORT, QUIC_PORT = 18300, 18310
POOL = "default"


class Tidegate(Cluster):
    """Submits jobs with `tidegate submit`."""

    def __init__(self, work: Path, program: Path) -> None:
        super().__init__(work)
        self.program = program

    def submit(self, name: str, script: str, count: int) -> None:
        array = [f"--count={count}"] if count > 1 else []
        self.run_submit(f"--name={name}", *array, "--", "/bin/sh", "-c", script)

    def submit_waiting(self, name: str) -> None:
        self.run_submit(f"--name={name}", "--hold", "--", "/bin/true")

    def count_unfinished(self) -> int:
        return int(self.read_status()["open_runs"])

    def run_submit(self, *arguments: str) -> None:
        self.run_client("submit", f"--pool={POOL}", "--cpus=1", *arguments)

    def read_status(self) -> Any:
        return json.loads(self.run_client("status", "--output=json"))

    def run_client(self, *arguments: str) -> str:
        return self.run(self.program, *arguments)


class LocalTidegate(Tidegate):
    """`tidegate up`, whose node has the given number of slots."""

    def __init__(self, work: Path, program: Path, slots: int = SLOTS) -> None:
        super().__init__(work, program)
        self.slots = slots

    def start(self) -> None:
        config = self.work / "server.toml"
        config.write_text(f'[[sizes]]\nname = "this-machine"\nfamily = "bench"\nvcpu = {self.slots}\nmemory_mib = 16384\n')
        address = f"127.0.0.1:{HTTP_PORT}"
        self.spawn("server", self.program, "up", "--config", config, "--data=data", f"--http={address}", "--on-sigterm=stop")
        wait_until("Tidegate's server", lambda: address in self.run_client("context", "list", "--output=json"))
        self.run_submit("--wait", "--", "/bin/true")
        if (slots := self.read_status()["this_machine"]["vcpu"]) != self.slots:
            raise BenchmarkError(f"Tidegate's node has {slots} slots instead of {self.slots}")


class SbatchTidegate(SbatchCluster, LocalTidegate):
    """`tidegate up`, driven by the same commands as Slurm."""

    def start(self) -> None:
        self.commands = self.work / "bin"
        self.commands.mkdir()
        for name in ("sbatch", "squeue"):
            (self.commands / name).symlink_to(self.program)
        super().start()


class ReplicatedTidegate(Tidegate, ReplicatedCluster):
    """Three controllers and a machine that has joined them. Only clients use plain HTTP, as they do with Nomad."""

    def start(self) -> None:
        bundles = self.work / "bundles"
        self.run_client("controller", "init", f"--out={bundles}", *(f"127.0.0.1:{QUIC_PORT + number}" for number in self.SERVERS))
        token = self.env["TIDEGATE_TOKEN"] = (bundles / "c1.token").read_text().strip()
        self.apis = {number: JsonApi(HTTP_PORT + number, {"Authorization": f"Bearer {token}"}) for number in self.SERVERS}
        for number in self.SERVERS:
            self.start_server(number)
        wait_until("Tidegate's controllers", self.find_leader)
        pool = self.work / "pool.yml"
        pool.write_text(json.dumps({"type": "amlcompute", "name": POOL, "tidegate": {"provider": "static"}}))
        self.run_client("pool", "apply", str(pool))
        invitation = json.loads(self.run_client("token", "create", "--for=worker", f"--pool={POOL}", "--output=json"))
        data = f"--data={self.work}/worker"
        options = ["--name=worker", f"--cpus={SLOTS}", "--memory=16Gi"]
        self.run(self.program, "worker", "join", "-", data, *options, stdin=invitation["token"])
        self.spawn("worker", self.program, "worker", "run", data)
        wait_until("Tidegate's worker", lambda: self.read_status()["nodes"]["idle"])

    def stop(self) -> None:
        try:
            if "worker" in self.daemons:
                # The keeper of runs outlives `worker run`, and so would its cgroups.
                self.run(self.program, "worker", "leave", f"--data={self.work}/worker")
        finally:
            super().stop()

    def start_server(self, number: int) -> None:
        name = f"server{number}"
        data = self.work / name
        join = [] if data.exists() else [f"--join=bundles/c{number}.join"]
        config = self.work / f"{name}.toml"
        addresses = f'listen = "127.0.0.1:{QUIC_PORT + number}"\nhttp = "127.0.0.1:{HTTP_PORT + number}"\n'
        config.write_text(f'data = "{data}"\n{addresses}http_tls = false\n')
        self.spawn(name, self.program, "controller", "run", "--config", config, *join)

    def find_leader(self) -> int | None:
        status = self.read_status()
        followers = [member for member in status["controllers"] if not member["leader"]]
        if sum(bool(member.get("heard")) and member.get("lag") == 0 for member in followers) != 2:
            return None
        leader = int(status["controller"])
        self.prefer_server(leader)
        return leader

    def submit_waiting(self, name: str) -> None:
        """Submits over an open connection, as Nomad's driver does."""
        job = {
            "type": "command",
            "command": "true",
            "compute": f"azureml:{POOL}",
            "resources": {"cpus": 1},
            "tidegate": {"require": {"missing": "1"}},
        }
        self.apis[self.alive[0]].call("/api/v1/runs", {"name": name, "job": job})

    def run_client(self, *arguments: str) -> str:
        self.env["TIDEGATE_SERVER"] = ",".join(f"http://127.0.0.1:{HTTP_PORT + number}" for number in self.alive)
        return super().run_client(*arguments)
