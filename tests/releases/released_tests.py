"""Runs the last release's own tests, unchanged, against a program. `make test-last-release` runs this in its checkout."""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from check import ACCEPTED, list_accepted
from records import REPOSITORY, list_records

PARTS = ("stories", "clients", "python", "old-client", "old-server")
#: The modules of the release's stories in which a user's commands dominate. A release that renames one must do so here.
CLIENT_MODULES = (
    "cli_usability",
    "interactive_access",
    "management_commands",
    "models",
    "run_comparison",
    "runs",
    "schedules",
    "sweep_command",
)
#: The stories know only one program. Slurm's commands are links to it, so it must keep the name that it was called by.
DISPATCHER = """#!/bin/bash
case "${{0##*/}} $1 $2" in
  "tidegate up "* | "tidegate worker "* | "tidegate controller init" | "tidegate controller run") exec {server} "$@" ;;
  *) exec -a "$0" {client} "$@" ;;
esac
"""
#: The output of each test that has failed, and `None` for each that has passed.
Results = dict[str, str | None]


def run_for_report(command: list[str], variables: dict[str, str], report: Path) -> list[ElementTree.Element]:
    """Returns the tests in the JUnit report that the command writes."""
    report.unlink(missing_ok=True)
    code = subprocess.run(command, env=os.environ | variables, check=False).returncode
    # Only failed tests, or none to run, are left to the report. nextest has the codes 100 and 4, and pytest 1 and 5.
    if code not in (0, 100, 4, 1, 5) or not report.exists():
        sys.exit(f"{shlex.join(command)} has ended with code {code}")
    return [test for test in ElementTree.parse(report).iter("testcase") if test.find("skipped") is None]


def read_failure(test: ElementTree.Element) -> str | None:
    return None if test.find("failure") is None and test.find("error") is None else "".join(test.itertext())


@dataclass
class Suite:
    program: Path
    released: Path
    python: Path
    nextest: list[str]
    #: Parts of the names of the tests to run; all run if there is none.
    tests: list[str]

    def run(self, part: str) -> Results:
        if part == "python":
            return self.run_python()
        if part == "old-client":
            return self.run_mixed(client=self.released, server=self.program)
        if part == "old-server":
            return self.run_mixed(client=self.program, server=self.released)
        return self.run_stories(self.program, "clients" if part == "clients" else "default", "all()")

    def run_stories(self, program: Path, profile: str, selection: str) -> Results:
        command = [*self.nextest, "--profile", profile, "--no-tests", "pass", "-E", selection, *self.tests]
        tests = run_for_report(command, {"TIDEGATE_BIN": str(program)}, Path("target/nextest", profile, "junit.xml"))
        return {test.attrib["name"]: read_failure(test) for test in tests}

    def run_mixed(self, client: Path, server: Path) -> Results:
        if missing := [module for module in CLIENT_MODULES if not Path(f"tests/stories/{module}.rs").exists()]:
            sys.exit(f"the release has no stories {', '.join(missing)}; correct CLIENT_MODULES in {__file__}")
        with tempfile.TemporaryDirectory() as directory:
            dispatcher = Path(directory, "tidegate")
            dispatcher.write_text(DISPATCHER.format(client=shlex.quote(str(client)), server=shlex.quote(str(server))))
            dispatcher.chmod(0o755)
            return self.run_stories(dispatcher, "default", f"test(/^({'|'.join(CLIENT_MODULES)})::/)")

    def run_python(self) -> Results:
        report = Path("target/pytest.xml")
        options = ["-p", "no:cacheprovider", "--junit-xml", str(report), "-k", " or ".join(self.tests)]
        command = [str(self.python), "-m", "pytest", *options, "python/tests"]
        tests = run_for_report(command, {"TIDEGATE_BIN": str(self.program)}, report)
        return {test.attrib["name"]: read_failure(test) for test in tests}


def judge(results: Results, accepted: list[str], *, is_complete: bool) -> list[str]:
    """Compares results with entries `TEST: TEXT`, each of which says that the test fails with that text in its output."""
    expected = {test: text for test, _, text in (entry.partition(": ") for entry in accepted)}
    problems = [f"{test} is accepted, but has not run" for test in expected if is_complete and test not in results]
    for test, output in results.items():
        if output is None and test in expected:
            problems.append(f"{test} is accepted, but passes")
        elif output is not None and test not in expected:
            problems.append(f"{test} fails")
        elif output is not None and expected[test] not in output:
            problems.append(f"{test} fails, but not with `{expected[test]}`")
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--released", type=Path, required=True)
    parser.add_argument("--python", type=Path, required=True, help="an interpreter with the release's package")
    parser.add_argument("--nextest", type=shlex.split, required=True, help="the command that runs the release's stories")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--tests", nargs="+", default=[])
    given = parser.parse_args()
    suite = Suite(given.program.resolve(strict=True), given.released, given.python, given.nextest, given.tests)
    commit, accepted = list_records()[-1].commit, list_accepted((REPOSITORY / ACCEPTED).read_text())
    summaries, problems = [], []
    for part in given.only:
        prefix, results = f"{commit} {part}: ", suite.run(part)
        entries = [entry.removeprefix(prefix) for entry in accepted if entry.startswith(prefix)]
        problems += [prefix + problem for problem in judge(results, entries, is_complete=not given.tests)]
        summaries += [f"{prefix}{list(results.values()).count(None)} of {len(results)} tests pass"] if results else []
    print("", *summaries, sep="\n", flush=True)
    if problems:
        advice = f"Restore the behaviour, or correct {ACCEPTED} as CONTRIBUTING.md says under `Make a release`."
        sys.exit("\n".join(["", *problems, "", advice]))
    if not summaries:
        sys.exit("no test has one of these names")
    print(f"{ACCEPTED} lists all other tests")


if __name__ == "__main__":
    main()
