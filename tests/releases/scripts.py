"""Turns pages of a release's manual into scripts, and describes what these scripts do."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from facts import Fact, find_breaks, read_facts, write_facts
from sandbox import TIMEOUT_SECONDS, ReleaseError, Sandbox, open_sandbox

PAGES = [
    *(f"guides/{name}" for name in ("runs", "pipelines", "data", "sweeps", "metrics", "models", "rest", "schedules")),
    *("operate/users", "operate/pools", "migrate/slurm"),
]
# These show the defaults that a submission gets, and depend on neither the machine nor the moment.
RUN_FIELDS = ("workspace", "experiment", "pool", "owner", "count", "priority", "retries", "grace_seconds")
# A sampler chooses the values in these files, and may choose better ones later.
SAMPLED_FILES = {"file project/tune/outputs/model.txt"}
BLOCK = re.compile(r"^(<!-- not run.*\n)?```(\w*)\n((?:.*\n)*?)```$", re.MULTILINE)


def read_page(page: str) -> tuple[str, list[str]]:
    """Returns the script of a page, and the lines that the page says it prints."""
    parts, lines = ["set -e\n"], []
    for is_skipped, language, text in BLOCK.findall(page):
        if is_skipped:
            continue
        if language == "sh":
            parts.append(text)
        elif language in ("yaml", "toml") and text.startswith("# "):
            parts.append(f"cat > {text.split()[1]} <<'END_OF_FILE'\n{text}END_OF_FILE\n")
        elif language == "output":
            lines += split_lines(text)
    return "\n".join(parts), lines


def split_lines(text: str) -> list[str]:
    """Collapses spaces, because the widths of a table's columns depend on times and names."""
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def find_missing_lines(expected: list[str], output: str) -> list[str]:
    """Returns the expected lines that were not printed in their order. A printed line may go on after a space."""
    remaining, missing = split_lines(output), []
    for line in expected:
        index = next((index for index, printed in enumerate(remaining) if f"{printed} ".startswith(f"{line} ")), None)
        if index is None:
            missing.append(line)
        else:
            del remaining[: index + 1]
    return missing


def describe_effects(sandbox: Sandbox) -> Iterator[Fact]:
    for path in sandbox.directory.rglob("*"):
        if path.is_file():
            subject = f"file {path.relative_to(sandbox.directory)}"
            yield Fact(subject, "exists")
            if path.suffix in (".txt", ".out", ".csv") and path.stat().st_size <= 200 and subject not in SAMPLED_FILES:
                yield Fact(subject, f"contains {json.dumps(path.read_text())}")
    for run in json.loads(sandbox.run("tidegate", "run", "list", "--children", "-o", "json"))["items"]:
        # The number of a batch job follows from the clock, so tries that run within the same second can agree on it.
        if run["name"].isdigit():
            continue
        yield from (Fact(f"run {run['name']}", f"{field} is {json.dumps(run[field])}") for field in RUN_FIELDS if field in run)


def run_script(program: Path, script: Path) -> tuple[list[str], set[Fact]]:
    """Returns the lines of the script's `.out` file that it did not print, and the files and runs that it left."""
    with open_sandbox(program) as sandbox, sandbox.serve():
        result = subprocess.run(
            ["bash", script],
            cwd=sandbox.directory,
            env=sandbox.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
        if result.returncode != 0:
            raise ReleaseError(f"{script.name} exited with {result.returncode}:\n{result.stdout[-2000:]}")
        expected = script.with_suffix(".out").read_text(encoding="utf-8").splitlines()
        return find_missing_lines(expected, result.stdout), set(describe_effects(sandbox))


def record(program: Path, source: Path, page: str, directory: Path) -> None:
    text, lines = read_page((source / "docs" / f"{page}.md").read_text(encoding="utf-8"))
    script = directory / f"{Path(page).name}.sh"
    script.write_text(text, encoding="utf-8")
    script.with_suffix(".out").write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    # Random names, times and tokens differ between the tries, which keeps them out of the record.
    tries = [run_script(program, script) for _ in range(3)]
    for missing, _ in tries:
        if missing:
            raise ReleaseError(f"the release does not print what its page {page} shows: {missing}")
    write_facts(script.with_suffix(".txt"), set.intersection(*(facts for _, facts in tries)))


def compare(program: Path, script: Path) -> list[str]:
    missing, facts = run_script(program, script)
    # Deleting a pool takes a moment. In releases too, its runs show its name until then, and a placeholder afterwards.
    orphans = {fact.subject for fact in facts if fact.statement == 'pool is "(deleted)"'}
    recorded = read_facts(script.with_suffix(".txt"))
    recorded -= {fact for fact in recorded if fact.subject in orphans and fact.statement.startswith("pool is ")}
    return [f"no longer prints: {line}" for line in missing] + find_breaks(recorded, facts)
