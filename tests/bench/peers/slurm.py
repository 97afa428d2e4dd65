"""Debian's Slurm with the settings of its High Throughput Computing Administration Guide."""

import os
from pathlib import Path

from cluster import SLOTS, Cluster, wait_until

# The guide's sample of SchedulerParameters delays scheduling by seconds, which suits a large cluster. One node is faster without.
CONFIG = """
ClusterName=bench
SlurmctldHost=localhost
SlurmUser=root
StateSaveLocation={work}/state
SlurmdSpoolDir={work}/spool
SlurmdParameters=config_overrides
NodeName=localhost CPUs={slots}
PartitionName=bench Nodes=ALL Default=YES
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
ProctrackType=proctrack/pgid
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true

AccountingStorageType=accounting_storage/none
JobAcctGatherType=jobacct_gather/none
JobCompType=jobcomp/none
MessageTimeout=30
MinJobAge=10
PriorityType=priority/basic
SchedulerType=sched/builtin
SchedulerParameters=batch_sched_delay=0
SlurmctldPort=18320-18323
SlurmdPort=18324
SlurmctldDebug=error
SlurmdDebug=error
"""


class SbatchCluster(Cluster):
    """A cluster that is driven by Slurm's commands, which are in the directory `commands`."""

    commands = Path("/usr/bin")

    def submit(self, name: str, script: str, count: int) -> None:
        array = [f"--array=1-{count}"] if count > 1 else []
        self.run_sbatch(f"--job-name={name}", *array, "--wrap", script)

    def submit_waiting(self, name: str) -> None:
        self.run_sbatch(f"--job-name={name}", "--hold", "--wrap", "true")

    def count_unfinished(self) -> int:
        return len(self.run(self.commands / "squeue", "--noheader", "--format=%i").split())

    def run_sbatch(self, *arguments: str) -> None:
        self.run(self.commands / "sbatch", "--parsable", "--cpus-per-task=1", "--output=/dev/null", *arguments)


class Slurm(SbatchCluster):
    """A controller and one node. `packages` is the directory in which Debian's packages are unpacked."""

    def __init__(self, work: Path, packages: Path) -> None:
        super().__init__(work)
        self.packages = packages

    def start(self) -> None:
        # The paths of Slurm's plugins and of slurmstepd are compiled in.
        self.run("mount", "-t", "overlay", "-o", f"lowerdir={self.packages}/usr:/usr", "overlay", "/usr")
        Path("/run/munge").mkdir()
        key = Path("/run/munge/key")
        key.touch(0o600)
        key.write_bytes(os.urandom(128))
        self.spawn("munged", "munged", "--foreground", "--num-threads=10", f"--key-file={key}", "--seed-file=/run/munge/seed")
        wait_until("munged", lambda: self.run("munge", "--no-input"))
        # slurmd caches the machine's topology there for its steps, but only if the directory exists.
        (self.work / "spool").mkdir()
        config = self.work / "slurm.conf"
        config.write_text(CONFIG.format(work=self.work, slots=SLOTS))
        self.env["SLURM_CONF"] = str(config)
        self.spawn("slurmctld", "slurmctld", "-D")
        self.spawn("slurmd", "slurmd", "-D")
        wait_until("Slurm's node", lambda: self.run("sinfo", "--noheader", "--format=%t").strip() == "idle")
