"""Records what the last release in RELEASES promises. `make record-release` runs this."""

import argparse
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import commands
import python_names
import routes
import rust_literals
import scripts
import stored_data
from facts import write_facts
from records import Record, list_records
from sandbox import ReleaseError, open_sandbox


def verify_origin(commit: str, program: Path, source: Path) -> None:
    with open_sandbox(program) as sandbox:
        version = sandbox.run("tidegate", "--version").strip()
        head = sandbox.run("git", "-c", f"safe.directory={source}", "-C", source, "describe", "--always", "--dirty", "--exclude=*")
    if f"({commit}" not in version:
        raise ReleaseError(f"{program} is `{version}`, but the last release is {commit}")
    if not head.startswith(commit) or "dirty" in head:
        raise ReleaseError(f"{source} is at {head.strip()}, but must be a clean checkout of {commit}")


def write_record(record: Record, program: Path, source: Path) -> None:
    directory = record.directory
    (directory / "scripts").mkdir(parents=True)
    (directory / "data").mkdir()
    rust_literals.record(source, record.commit, record.rust_files)
    write_facts(directory / "commands.txt", commands.select_public(program, commands.describe(program)))
    write_facts(directory / "routes.txt", routes.describe(program))
    write_facts(directory / "python.txt", python_names.describe(source))
    stored_data.record(program, directory / "data")
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda page: scripts.record(program, source, page, directory / "scripts"), scripts.PAGES))
    module = record.rust_module.read_text()
    declarations = [f"mod {path.stem};\n" for path in record.rust_files.values()]
    declarations += [line for line in module.splitlines(keepends=True) if line.startswith("mod ")]
    record.rust_module.write_text(module.split("\nmod ")[0].rstrip() + "\n\n" + "".join(sorted(set(declarations))))
    record.seal()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the release's program")
    parser.add_argument("source", type=Path, help="a clean checkout of the release")
    arguments = parser.parse_args()
    program, source = arguments.program.resolve(strict=True), arguments.source.resolve(strict=True)
    record = list_records()[-1]
    if record.directory.exists():
        raise ReleaseError(f"{record.commit} has a record, which is final; add the new release to RELEASES first")
    verify_origin(record.commit, program, source)
    try:
        write_record(record, program, source)
    except BaseException:
        shutil.rmtree(record.directory)
        for path in record.rust_files.values():
            path.unlink(missing_ok=True)
        raise
    print(f"recorded {record.commit} in {record.directory.relative_to(record.root)}")


if __name__ == "__main__":
    try:
        main()
    except ReleaseError as error:
        sys.exit(f"error: {error}")
