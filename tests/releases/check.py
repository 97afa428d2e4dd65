"""Compares a program and this repository's Python package with the records of releases. `make test-releases` runs this."""

import argparse
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import commands
import python_names
import routes
import scripts
import stored_data
from facts import find_breaks, read_facts
from records import REPOSITORY, Record, list_records
from sandbox import ReleaseError

PARTS = ("commands", "routes", "python", "data", "scripts")
ACCEPTED = "tests/accepted-changes.txt"
Comparison = Callable[[], list[str]]


def compare_commands(program: Path, path: Path) -> list[str]:
    recorded, current = read_facts(path), commands.describe(program)
    return find_breaks(recorded, current | commands.find_hidden_aliases(program, recorded - current))


def list_comparisons(record: Record, program: Path) -> dict[str, Comparison]:
    directory = record.directory
    comparisons: dict[str, Comparison] = {
        "data": partial(stored_data.compare, program, directory / "data"),
        "commands": partial(compare_commands, program, directory / "commands.txt"),
        "routes": lambda: find_breaks(read_facts(directory / "routes.txt"), routes.describe(program)),
        "python": lambda: find_breaks(read_facts(directory / "python.txt"), python_names.describe(REPOSITORY)),
    }
    for script in sorted(directory.glob("scripts/*.sh")):
        comparisons[f"scripts/{script.name}"] = partial(scripts.compare, program, script)
    return comparisons


def run_comparison(comparison: Comparison) -> list[str]:
    try:
        return comparison()
    except (ReleaseError, subprocess.TimeoutExpired) as error:
        return [str(error)]


def list_accepted(accepted: str) -> list[str]:
    """A line accepts a difference if it repeats the message, and gives a reason after ` # `."""
    return [message for line in accepted.splitlines() if (message := line.rstrip().rpartition(" # ")[0])]


def remove_accepted(breaks: list[str], accepted: str) -> list[str]:
    messages = list_accepted(accepted)
    return [message for message in breaks if message not in messages]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    arguments = parser.parse_args()
    program, records = arguments.program.resolve(strict=True), list_records()
    if edits := [edit for record in records for edit in record.find_edits()]:
        sys.exit("\n".join(edits))
    comparisons = {
        f"{record.commit} {name}": comparison
        for record in records
        for name, comparison in list_comparisons(record, program).items()
        if name.split("/")[0] in arguments.only
    }
    # Most comparisons wait for a server of their own.
    with ThreadPoolExecutor(4) as pool:
        results = zip(comparisons, pool.map(run_comparison, comparisons.values()), strict=True)
        breaks = [f"{name}: {message}" for name, messages in results for message in messages]
    if breaks := remove_accepted(breaks, (REPOSITORY / ACCEPTED).read_text()):
        advice = f"Restore the behaviour. If the release's result was wrong, add `MESSAGE # REASON` to {ACCEPTED}."
        sys.exit("\n".join([*breaks, "", advice]))
    print(f"{len(comparisons)} comparisons with {', '.join(record.commit for record in records)} found no break")


if __name__ == "__main__":
    main()
