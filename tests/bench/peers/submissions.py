"""What a submission costs Tidegate in a git checkout, and in round trips. These measurements need no peer."""

import json
import time
from pathlib import Path

from ours import HTTP_PORT, LocalTidegate
from round_trips import CountingRelay
from sandbox import Samples

FILES = 1000
FILES_PER_DIRECTORY = 50


def write_project(directory: Path) -> None:
    for number in range(FILES):
        file = directory / f"package{number // FILES_PER_DIRECTORY}" / f"module{number}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"value = {number}\n" * 100)
    (directory / ".gitignore").write_text("*.pyc\n")


def measure_checkout(cluster: LocalTidegate, count: int) -> Samples:
    """Submits in turns from a checkout, from the same files without git, and from an empty directory."""
    directories = {name: cluster.work / name for name in ("checkout", "plain")}
    for directory in directories.values():
        write_project(directory)
    directories["empty"] = cluster.cwd
    # Git reads a file again at each status while the file is as new as the index.
    time.sleep(1.1)
    git = ["git", "-C", str(directories["checkout"]), "-c", "user.name=bench", "-c", "user.email=bench@example.org"]
    for arguments in (["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message=first"]):
        cluster.run(*git, *arguments)

    times: dict[str, list[float]] = {name: [] for name in directories}
    with cluster:
        for turn in range(count + 1):
            for name, directory in directories.items():
                cluster.cwd = directory
                start = time.monotonic()
                cluster.submit_waiting(f"{name}-{turn}")
                times[name].append((time.monotonic() - start) * 1000)
    # The first turn has uploaded the files.
    return {
        "checkout_to_plain": [ours / other for ours, other in zip(times["checkout"][1:], times["plain"][1:], strict=True)],
        "checkout_to_empty": [ours / other for ours, other in zip(times["checkout"][1:], times["empty"][1:], strict=True)],
    }


def measure_round_trips(cluster: LocalTidegate) -> Samples:
    """Counts the round trips of the second of two equal submissions."""
    commands = {"submit": ["submit", "--hold", "--", "/bin/true"], "sbatch": ["sbatch", "--hold", "--wrap", "true"]}
    samples: Samples = {}
    with cluster:
        relay = CountingRelay(HTTP_PORT)
        cluster.env["TIDEGATE_TOKEN"] = json.loads(cluster.run_client("context", "export"))["token"]
        cluster.env["TIDEGATE_SERVER"] = f"http://{relay.ADDRESS}:{HTTP_PORT}"
        for name, command in commands.items():
            cluster.run_client(*command)
            before = relay.round_trips
            cluster.run_client(*command)
            samples[f"{name}_round_trips"] = [relay.round_trips - before]
    return samples
