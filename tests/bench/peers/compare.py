"""Compares Tidegate with HyperQueue, Slurm and Nomad, and prints the table of docs/design/benchmarks.md. It needs root.

`make bench ONLY=peers` runs this program. BENCH_HQ is the path of `hq`, and BENCH_DATA_DIVISOR makes the loads smaller.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path

from figures import COSTS, UNITS, list_figures, print_table
from nomad import remove_new_cgroups
from sandbox import BenchmarkError, Samples, find_obstacle, run_isolated, serve_trial
from trials import Programs, list_trials, scale

INSTALL = Path(__file__).resolve().parents[3] / "packaging/install.sh"


@dataclass(frozen=True)
class Group:
    """Trials that take turns, because the speed of a shared machine changes within a minute."""

    rounds: int
    trials: tuple[str, ...]


GROUPS = {
    "memory": Group(1, ("memory",)),
    "submission": Group(1, ("checkout", "round_trips")),
    "hq_arrays": Group(3, ("array", "hq_one_worker", "hq_two_workers")),
    "hq": Group(3, ("submit", "hq")),
    "sbatch": Group(3, ("submit_two_slots", "sbatch_two_slots")),
    "slurm": Group(3, ("sbatch", "slurm")),
    "nomad": Group(1, ("replicated", "nomad")),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tidegate", type=Path, required=True, help="the full program, to be measured behind its client")
    parser.add_argument("--bench", type=Path, required=True, help="tidegate-bench, for array_10000 and memory_queued_single")
    parser.add_argument("--tools", type=Path, required=True, help="the directory in which make has installed Slurm and Nomad")
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=list(GROUPS), help="measure only these groups")
    parser.add_argument("--json", type=Path, help="also write the figures to this file")
    parser.add_argument("--trial", nargs=2, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    tools = arguments.tools.resolve()
    hq = Path(os.environ.get("BENCH_HQ", "")).resolve()
    programs = Programs(arguments.tidegate.resolve(), arguments.bench.resolve(), hq, tools / "slurm", tools / "nomad/bin/nomad")
    if arguments.trial:
        name, work = arguments.trial
        serve_trial(list_trials(programs)[name], Path(work))
    with tempfile.TemporaryDirectory(prefix="tidegate-installed-") as prefix:
        subprocess.run([INSTALL, prefix, programs.tidegate], env={**os.environ, "DESTDIR": ""}, check=True)
        results = run_groups(arguments.only, replace(programs, tidegate=Path(prefix, "bin/tidegate")))
    print_table(results)
    if arguments.json:
        arguments.json.write_text(json.dumps(list_figures(results)))


def find_missing_peers(programs: Programs) -> dict[str, str]:
    """Returns the reason for each group whose peer is missing."""
    peers = {
        "hq": (programs.hq, "HyperQueue: set BENCH_HQ to the path of `hq`"),
        "hq_arrays": (programs.hq, "HyperQueue's arrays: set BENCH_HQ to the path of `hq`"),
        "slurm": (programs.slurm / "installed", f"Slurm: `make bench` has not unpacked Debian's packages in {programs.slurm}"),
        "nomad": (programs.nomad, f"Nomad: `make bench` has not installed {programs.nomad}, which needs micromamba"),
    }
    return {group: reason for group, (path, reason) in peers.items() if not path.is_file()}


def run_groups(names: list[str], programs: Programs) -> dict[str, Samples]:
    """Returns the samples of all rounds, by the name of the trial."""
    results: dict[str, Samples] = defaultdict(lambda: defaultdict(list))
    if obstacle := find_obstacle():
        print(f"  skipped: HyperQueue, Slurm and Nomad: {obstacle}")
        return {}
    missing = find_missing_peers(programs)
    for name in names:
        trials = GROUPS[name].trials
        if name in missing:
            print(f"  skipped: {missing[name]}")
            # Tidegate's costs and its rate of submissions are of interest without a peer.
            alone = {"submit", *(cost.trial for cost in COSTS)}
            trials = tuple(trial for trial in trials if trial in alone)
        for trial in trials * scale(GROUPS[name].rounds):
            start = time.monotonic()
            with remove_new_cgroups():
                samples = run_isolated(trial, f"--tidegate={programs.tidegate}")
            for measurement, values in samples.items():
                results[trial][measurement] += values
            medians = ", ".join(f"{key} {statistics.median(samples[key]):.0f} {UNITS[key]}" for key in UNITS if key in samples)
            print(f"  {trial} took {time.monotonic() - start:.0f} s. {medians}", flush=True)
    return dict(results)


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(str(error))
