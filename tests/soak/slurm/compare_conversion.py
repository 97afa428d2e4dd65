"""Generates small configurations, and asks Slurm and the converted cluster the same questions.

    compare_conversion.py PROGRAM [FIRST_SEED [COUNT]]

It replaces the partitions, accounts and Unix users of the machine, so run it only as root on the controller of a Slurm that
exists for this test. It fails if an answer differs without a line in `not-converted.txt`, or if more than one in ten differ.
"""

import itertools
import os
import random
import re
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

CONF = Path("/etc/slurm/slurm.conf")
# The GPU type and the feature of each machine. No type occurs in the name of a model.
MACHINES = {"c1": ("volta", "gpu"), "c2": ("ampere", "ib"), "c3": ("ampere", "gpu")}
PARTITIONS = ["main", "std.q", "own"]
ACCOUNTS = ["nlp", "course"]
USERS = ["ann", "ben"]
QOS = ["normal", "long", "short"]
MINUTES = [30, 120, 600, 2880]
# No limit is below this, so it shows whether a job is accepted at all.
SHORT = "--time=10"
NVIDIA_SMI = '#!/bin/sh\n[ "$1" != -L ] || printf "GPU %s: Tesla T4\\n" 0 1\n'

Runner = Callable[[str, list[str]], subprocess.CompletedProcess[str]]


@dataclass(frozen=True)
class Question:
    user: str
    account: str | None
    partition: str | None
    qos: str | None
    more: tuple[str, ...] = ()

    def list_options(self) -> list[str]:
        named = {"account": self.account, "partition": self.partition, "qos": self.qos}
        return [f"--{key}={value}" for key, value in named.items() if value] + list(self.more)


def run(command: list[str], env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


def check(command: list[str], env: dict[str, str] | None = None) -> str:
    done = run(command, env)
    assert done.returncode == 0, f"{shlex.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_for(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


def draw(rng: random.Random, chance: float, key: str, values: list[str] | list[int]) -> list[str]:
    return [f"{key}={rng.choice(values)}"] if rng.random() < chance else []


def draw_subset(rng: random.Random, names: list[str]) -> list[str]:
    return sorted(rng.sample(names, rng.randint(1, len(names))))


def draw_partitions(rng: random.Random) -> list[str]:
    lines = []
    for name in PARTITIONS:
        words = [f"PartitionName={name}", "Nodes=" + ",".join(draw_subset(rng, list(MACHINES)))]
        limit = rng.choice(MINUTES[1:])
        words += draw(rng, 0.7, "MaxTime", [limit]) + draw(rng, 0.3, "DefaultTime", [20, 20, 100])
        words += draw(rng, 0.3, "QOS", ["part"]) + draw(rng, 0.3, "PriorityTier", [5, 10])
        if name == PARTITIONS[0]:
            words.append("Default=YES")
        else:
            words += draw(rng, 0.3, rng.choice(["AllowAccounts", "DenyAccounts"]), ACCOUNTS)
            words += draw(rng, 0.3, rng.choice(["AllowQos", "DenyQos"]), ["long", "normal,short"])
            words += draw(rng, 0.2, "AllowGroups", ["owners"])
        lines.append(" ".join(words))
    return lines


def draw_association(rng: random.Random, chance: float) -> list[str]:
    words = draw(rng, chance, "MaxWall", MINUTES)
    if rng.random() < chance:
        allowed = draw_subset(rng, QOS)
        words += ["QOS=" + ",".join(allowed), f"DefaultQOS={rng.choice(allowed)}"]
    return words


def change_accounts(*words: str) -> None:
    done = run(["sacctmgr", "--immediate", *words])
    is_unchanged = words[0] != "add" and "Nothing" in done.stdout + done.stderr
    assert done.returncode == 0 or is_unchanged, f"{words}: {done.stdout}{done.stderr}"


def stop_controller() -> None:
    check(["pkill", "--exact", "slurmctld"])
    wait_for("the end of slurmctld", lambda: run(["pgrep", "--exact", "--runstates", "R,S,D", "slurmctld"]).returncode != 0)


def start_controller() -> None:
    check(["slurmctld", "-c", "-i"])
    wait_for("slurmctld", lambda: run(["sinfo"]).returncode == 0)


def configure_slurm(rng: random.Random, base: list[str], folder: Path) -> None:
    """Gives Slurm a new configuration, and writes the files of the guide into `folder`."""
    stop_controller()
    nodes = [
        f"NodeName={name} NodeAddr=127.0.0.1 Port={17001 + at} CPUs=2 RealMemory=1000 Gres=gpu:{kind}:2 Feature={feature}"
        for at, (name, (kind, feature)) in enumerate(MACHINES.items())
    ]
    # With these settings and DenyOnLimit, Slurm rejects what it would otherwise keep in the queue for ever.
    strict = ["AccountingStorageEnforce=associations,limits,qos", "EnforcePartLimits=ALL"]
    CONF.write_text("\n".join([*base, *strict, *nodes, *draw_partitions(rng), ""]))

    change_accounts("delete", "user", ",".join(USERS))
    change_accounts("delete", "account", ",".join(ACCOUNTS))
    for name in [*QOS, "part"]:
        run(["sacctmgr", "--immediate", "add", "qos", name])
        flags = ["DenyOnLimit"]
        if name in QOS[1:]:
            flags += rng.choice([[], [], ["OverPartQOS"], ["PartitionTimeLimit"]])
        wall = rng.choice(MINUTES) if name != "normal" or rng.random() < 0.3 else -1
        gpus = rng.choice([-1, -1, 1, 2])
        change_accounts("modify", "qos", name, "set", "Flags=" + ",".join(flags), f"MaxWall={wall}", f"MaxTRES=gres/gpu={gpus}")
    change_accounts("modify", "account", "root", "set", "QOS=" + ",".join(QOS), f"MaxWall={rng.choice([-1, 1440])}")
    for account in ACCOUNTS:
        change_accounts("add", "account", account, *draw_association(rng, 0.5))
    for user, accounts in [("ann", ACCOUNTS), ("ben", [rng.choice(ACCOUNTS)])]:
        for account in accounts:
            change_accounts("add", "user", user, f"account={account}", *draw_association(rng, 0.25))

    start_controller()
    cluster = check(["sacctmgr", "-nP", "list", "cluster", "format=cluster"]).split()[0]
    (folder / "slurm.conf").write_text(CONF.read_text())
    check(["sacctmgr", "dump", cluster, f"file={folder}/accounts.cfg"])
    (folder / "qos.txt").write_text(check(["sacctmgr", "-P", "show", "qos"]))
    (folder / "groups.txt").write_text(check(["getent", "group"]))


def run_on_slurm(user: str, command: list[str]) -> subprocess.CompletedProcess[str]:
    return run(["setpriv", "--reuid", user, "--regid", user, "--init-groups", *command])


@contextmanager
def start_tidegate(program: str, folder: Path) -> Iterator[Runner]:
    """Converts the files in `folder`, and applies the policy to a new server whose machines have joined."""
    (folder / "bin").mkdir()
    for name in ["tidegate", "sbatch", "squeue"]:
        (folder / "bin" / name).symlink_to(program)
    (folder / "bin/nvidia-smi").write_text(NVIDIA_SMI)
    (folder / "bin/nvidia-smi").chmod(0o755)
    (folder / "server.toml").write_text("http.tls = true\n")
    env = {"HOME": str(folder), "PATH": f"{folder}/bin:/usr/bin:/bin"}
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"

    up = ["tidegate", "up", "--data", f"{folder}/data", "--http", address, "--config", f"{folder}/server.toml"]
    with (folder / "server.log").open("w") as log, subprocess.Popen(up, env=env, stdout=log, stderr=log) as server:
        try:
            wait_for("the server", lambda: address in run(["tidegate", "context", "list", "-o", "json"], env).stdout)
            check(["tidegate", "pool", "delete", "default", "--yes"], env)
            files = [f"{folder}/{name}" for name in ["slurm.conf", "accounts.cfg", "qos.txt", "groups.txt"]]
            check(["tidegate", "convert", *files, "--into", f"{folder}/policy"], env)
            check(["tidegate", "apply", f"{folder}/policy"], env)
            for line in (folder / "policy/machines.txt").read_text().splitlines():
                name, _, _, pool, *join = shlex.split(line)
                created = check(["tidegate", "token", "create", "--for", "worker", "--pool", pool.rstrip(":")], env)
                token = re.findall(r"tdg1\.\S+", created)[0]
                join = [token if word == "TOKEN" else word for word in join]
                check(["env", *join, "--name", name, "--data", f"{folder}/{name}"], env)
            tokens = {user: check(["tidegate", "user", "token", user], env).strip() for user in USERS}
            yield lambda user, command: run(command, {**env, "TIDEGATE_TOKEN": tokens[user]})
        finally:
            server.kill()


def ask(runner: Runner, questions: list[Question]) -> dict[Question, str]:
    """Returns for each question `rejected` if the job cannot run, or else its QOS and its time limit."""
    ids = {}
    for question in questions:
        # No machine is up, so no job starts. Slurm would not check a held job against the machines of its partition.
        sbatch = ["sbatch", "--parsable", "--export=NONE", "--chdir=/tmp", *question.list_options(), "--wrap=true"]
        done = runner(question.user, sbatch)
        ids[question] = done.stdout.strip() if done.returncode == 0 else None
    listed = runner(USERS[0], ["squeue", "--noheader", "--format=%i %q %l"])
    assert listed.returncode == 0, listed.stderr
    # Slurm turns no limit into a year once a QOS has been consulted.
    jobs = dict(line.split(" ", 1) for line in listed.stdout.replace("365-00:00:00", "UNLIMITED").splitlines())
    return {question: jobs[job] if job else "rejected" for question, job in ids.items()}


def list_further_questions(rng: random.Random, answers: dict[Question, str]) -> list[Question]:
    """Asks about the accepted jobs: what time each gets by default, whether it may be longer or larger, and where it may run."""
    questions = []
    for asked in [question for question, answer in answers.items() if answer != "rejected"]:
        variants = [(), rng.choice([(f"--time={rng.choice(MINUTES) + rng.randint(0, 1)}",), (SHORT, "--gres=gpu:2")])]
        if asked.account is None and asked.partition:
            wish = rng.choice([[], ["--gres=gpu:volta:1"], ["--gres=gpu:ampere:1"], ["--constraint=gpu"]])
            variants += [(SHORT, f"--nodelist={name}", *wish) for name in MACHINES]
        questions += [Question(asked.user, asked.account, asked.partition, asked.qos, more) for more in variants]
    return questions


def lacks_gpu_type(question: Question) -> bool:
    """Returns whether Slurm lists the question's machine without its type of GPU.

    Such a job can never run, but Slurm rejects it only once the machine has reported, which these never do.
    """
    found = re.search(r"--nodelist=(\S+) --gres=(gpu:\w+:)1", " ".join(question.more))
    return found is not None and found[2] not in check(["scontrol", "--oneliner", "show", "node", found[1]])


def is_listed(question: Question, of_slurm: str, folder: Path) -> bool:
    """Returns whether the list of losses says that such a job, which has no --time and never started in Slurm, now does."""
    if question.more or of_slurm != "rejected":
        return False
    lines = (folder / "slurm.conf").read_text().splitlines()
    own = next(line for line in lines if line.startswith(f"PartitionName={question.partition or PARTITIONS[0]} "))
    times = [f"`{word}`" for word in own.split() if word.startswith(("DefaultTime=", "MaxTime="))]
    losses = (folder / "policy/not-converted.txt").read_text().splitlines()
    return any("a job without --time" in loss and word in loss for loss in losses for word in times)


def compare(program: str, seed: int, base: list[str]) -> tuple[int, int, int]:
    """Returns the number of questions, of different answers, and of those that are not listed."""
    rng = random.Random(seed)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        configure_slurm(rng, base, folder)
        choices = itertools.product(USERS, [None, *ACCOUNTS], PARTITIONS, [None, *QOS])
        questions = [Question(*choice, (SHORT,)) for choice in choices]
        questions += [Question(user, None, None, None, (SHORT,)) for user in USERS]
        theirs = ask(run_on_slurm, questions)
        theirs |= ask(run_on_slurm, list_further_questions(rng, theirs))
        theirs |= {question: "rejected" for question in theirs if lacks_gpu_type(question)}
        check(["scancel", "--state=PENDING"])
        with start_tidegate(program, folder) as run_on_tidegate:
            ours = ask(run_on_tidegate, list(theirs))

        different = [question for question in theirs if theirs[question] != ours[question]]
        silent = [question for question in different if not is_listed(question, theirs[question], folder)]
        accepted = sum(answer != "rejected" for answer in theirs.values())
        print(
            f"seed {seed}: {len(theirs)} questions, {accepted} accepted, {len(different)} differ, {len(silent)} in silence",
            flush=True,
        )
        for question in silent:
            print(f"  {question.user} {shlex.join(question.list_options())}: Slurm {theirs[question]}, Tidegate {ours[question]}")
        if silent:
            for file in ["slurm.conf", "accounts.cfg", "qos.txt"]:
                print(
                    *(line for line in (folder / file).read_text().splitlines() if re.search(r"^Part|^\w+ - '|\|", line)), sep="\n"
                )
        return len(theirs), len(different), len(silent)


def main(program: str, first_seed: str = "1", count: str = "10") -> None:
    os.chdir("/tmp")
    run(["groupadd", "owners"])
    for user in USERS:
        run(["useradd", "--no-create-home", "--no-log-init", user])
    check(["usermod", "--append", "--groups", "owners", USERS[0]])
    replaced = ("NodeName", "PartitionName", "AccountingStorageEnforce", "AccountingStorageTRES", "EnforcePartLimits")
    base = [line for line in CONF.read_text().splitlines() if not line.startswith(replaced)]
    base.append("AccountingStorageTRES=gres/gpu")

    # The accounting learns of GPUs from the controller, and only when that starts.
    stop_controller()
    CONF.write_text(CONF.read_text() + base[-1] + "\n")
    start_controller()
    wait_for("the accounting of GPUs", lambda: "gpu" in check(["sacctmgr", "-nP", "show", "tres"]))

    results = [compare(program, seed, base) for seed in range(int(first_seed), int(first_seed) + int(count))]
    questions, different, silent = (sum(column) for column in zip(*results, strict=True))
    print(f"{questions - different} of {questions} answers are the same, and {silent} differ in silence")
    sys.exit(1 if silent or different * 10 > questions else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
