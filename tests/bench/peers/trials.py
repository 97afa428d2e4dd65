"""The trials. Each starts one scheduler afresh, and returns what it has measured."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from cluster import Cluster, ReplicatedCluster
from hyperqueue import HyperQueue
from nomad import Nomad
from ours import LocalTidegate, ReplicatedTidegate, SbatchTidegate
from sandbox import BenchmarkError, Samples, Trial
from slurm import Slurm
from submissions import measure_checkout, measure_round_trips
from workloads import Workloads

# Like the benchmarks of large files, this one can be made smaller for a quick check.
DIVISOR = int(os.environ.get("BENCH_DATA_DIVISOR", "1"))


@dataclass(frozen=True)
class Programs:
    """The paths of the schedulers. Those of peers may not exist."""

    tidegate: Path
    bench: Path
    hq: Path
    slurm: Path
    nomad: Path


def scale(count: int) -> int:
    return max(1, count // DIVISOR)


def list_trials(programs: Programs) -> dict[str, Trial]:
    tidegate = programs.tidegate
    return {
        "array": lambda work: run_benchmark(work, programs, "array_10000"),
        "memory": lambda work: run_benchmark(work, programs, "memory_queued_single"),
        "submit_two_slots": lambda work: measure_array(LocalTidegate(work, tidegate, slots=2)),
        "sbatch_two_slots": lambda work: measure_array(SbatchTidegate(work, tidegate, slots=2)),
        "submit": lambda work: measure_single_jobs(LocalTidegate(work, tidegate)),
        "checkout": lambda work: measure_checkout(LocalTidegate(work, tidegate), scale(30)),
        "round_trips": lambda work: measure_round_trips(LocalTidegate(work, tidegate)),
        "hq": lambda work: measure_single_jobs(HyperQueue(work, programs.hq, workers=1)),
        "hq_one_worker": lambda work: measure_true_array(HyperQueue(work, programs.hq, workers=1)),
        "hq_two_workers": lambda work: measure_true_array(HyperQueue(work, programs.hq, workers=2)),
        "sbatch": lambda work: measure_batch_jobs(SbatchTidegate(work, tidegate)),
        "slurm": lambda work: measure_batch_jobs(Slurm(work, programs.slurm)),
        "replicated": lambda work: measure_replicated(ReplicatedTidegate(work, tidegate)),
        "nomad": lambda work: measure_replicated(Nomad(work, programs.nomad)),
    }


def run_benchmark(work: Path, programs: Programs, name: str) -> Samples:
    """Runs another benchmark of `tidegate-bench`, and returns its figures."""
    env = {**os.environ, "TIDEGATE_BIN": str(programs.tidegate), "CARGO_TARGET_DIR": str(work)}
    with (work / f"{name}.log").open("w") as log:
        if subprocess.run([programs.bench, name], env=env, stdout=log, stderr=log, check=False).returncode:
            raise BenchmarkError(f"the benchmark {name} has failed")
    return {figure["name"]: [figure["value"]] for figure in json.loads((work / "bench" / f"{name}.json").read_text())}


def measure_true_array(cluster: HyperQueue) -> Samples:
    with cluster:
        return {"array_10000": [cluster.measure_true_array(scale(10_000))]}


def measure_array(cluster: Cluster) -> Samples:
    with cluster:
        return {"array": [Workloads(cluster).measure_array(scale(200))]}


def measure_single_jobs(cluster: Cluster) -> Samples:
    with cluster:
        workloads = Workloads(cluster)
        return {"latency": workloads.measure_latencies(scale(5)), "submissions": [workloads.measure_submissions(scale(100))]}


def measure_batch_jobs(cluster: Cluster) -> Samples:
    with cluster:
        workloads = Workloads(cluster)
        return {
            "latency": workloads.measure_latencies(scale(5)),
            "array": [workloads.measure_array(scale(200))],
            "submissions": [workloads.measure_submissions(scale(100))],
        }


def measure_replicated(cluster: ReplicatedCluster) -> Samples:
    with cluster:
        workloads = Workloads(cluster)
        return {
            "latency": workloads.measure_latencies(scale(9)),
            "failover": [workloads.measure_failover(cluster) for _ in range(scale(5))],
            "array": [workloads.measure_array(scale(200))],
            "submissions": [workloads.measure_submissions(scale(200))],
        }
