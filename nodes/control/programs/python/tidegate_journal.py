"""Keeps the results of a shard's mini-batches, and the files that its script writes, in the run's checkpoint folder.

Results are in numbered segments. A segment is a line of JSON, which describes it, and then the rows of its mini-batches.
"""

from __future__ import annotations

import json
import os
import shutil
import time
from pathlib import Path
from typing import Any, Callable, Iterator

# What is known of one mini-batch: its `index`, the items `read` and `scored`, the rows `returned` and their `bytes`, and any
# `error` or `notes`.
Record = Any


def read_segments(folder: Path) -> Iterator[tuple[Path, dict[str, Any], int]]:
    """Each segment up to the first gap, with its description and the position of its rows."""
    number = 0
    while (path := folder / "segments" / str(number)).exists():
        with path.open("rb") as file:
            line = file.readline()
        yield path, json.loads(line), len(line)
        number += 1


def walk_files(
    folder: Path, on_error: Callable[[OSError], None] | None = None, on_link: Callable[[Path], None] | None = None
) -> Iterator[Path]:
    """`on_link` gets each link to a directory, since those are not followed."""
    for parent, folders, files in os.walk(folder, onerror=on_error):
        folders.sort()
        for name in folders:
            if on_link and os.path.islink(Path(parent, name)):
                on_link(Path(parent, name))
        yield from (Path(parent, name) for name in sorted(files))


def link_or_copy(source: str | Path, target: str | Path) -> None:
    try:
        os.link(os.path.realpath(source), target)
    except OSError:
        shutil.copy2(source, target)


class Journal:
    def __init__(self, folder: Path, plan: str) -> None:
        """Takes up what earlier attempts have left of the same `plan`."""
        self.folder = folder
        self.plan = plan
        self.outputs = folder / "outputs"
        self.records: dict[int, Record] = {}
        self.sizes: dict[str, int] = {}
        self.unsaved: list[tuple[Record, bytes]] = []
        self.start_time = self.saved_at = time.monotonic()
        (folder / "segments").mkdir(parents=True, exist_ok=True)
        found = [head for _, head, _ in read_segments(folder)]
        if found and found[0]["plan"] != plan:
            print("the input has changed since the last attempt, so all mini-batches are scored again")
            shutil.rmtree(self.outputs, ignore_errors=True)
            found = []
        self.count = self.whole_segments(found)
        for head in found[: self.count]:
            # A mini-batch that has failed gets another chance.
            self.records.update({record["index"]: record for record in head["records"] if "error" not in record})
            self.sizes.update(head["files"])
        for path in (folder / "segments").iterdir():
            if int(path.name) >= self.count:
                path.unlink()

    def forget_incomplete(self) -> None:
        """Gives another chance to the mini-batches that have returned too few rows."""
        self.records = {index: record for index, record in self.records.items() if record["scored"] == record["read"]}

    def whole_segments(self, heads: list[dict[str, Any]]) -> int:
        """A segment counts only if the files from before it are there too, which agents up to 0.3.0 did not ensure."""
        present = self.output_sizes()
        missing = set()
        whole = 0
        for count, head in enumerate(heads, 1):
            for name, size in head["files"].items():
                if present.get(name, -1) < size:
                    missing.add(name)
                else:
                    missing.discard(name)
            if not missing:
                whole = count
        return whole

    def output_sizes(self) -> dict[str, int]:
        sizes = {}
        for path in walk_files(self.outputs):
            try:
                sizes[str(path.relative_to(self.outputs))] = path.lstat().st_size
            except FileNotFoundError:
                continue
        return sizes

    def add(self, record: Record, rows: bytes) -> None:
        record["bytes"] = len(rows)
        self.records[record["index"]] = record
        self.unsaved.append((record, rows))

    def is_due(self) -> bool:
        """The pause grows with the run, so that a long one has few segments and loses at most a hundredth of its time."""
        now = time.monotonic()
        return now - self.saved_at >= max(0.2, (now - self.start_time) / 100)

    def save(self) -> None:
        if not self.unsaved:
            return
        # A file that is gone has the size -1.
        sizes = {**dict.fromkeys(self.sizes, -1), **self.output_sizes()}
        changed = {name: size for name, size in sizes.items() if self.sizes.get(name) != size}
        head = {"plan": self.plan, "files": changed, "records": [record for record, _ in self.unsaved]}
        # Names with a dot are not stored.
        with open(self.folder / ".segment", "wb") as file:
            file.write(json.dumps(head).encode() + b"\n")
            file.writelines(rows for _, rows in self.unsaved)
        os.replace(file.name, self.folder / "segments" / str(self.count))
        self.count = self.count + 1
        self.sizes = sizes
        self.unsaved = []
        self.saved_at = time.monotonic()

    def publish(self, target: Path) -> None:
        """The checkpoint stays whole, because the attempt may still be lost."""
        for name in ["segments", "outputs"]:
            # An attempt that resumes finds what the last one has published.
            shutil.rmtree(target / name, ignore_errors=True)
            if (self.folder / name).exists():
                shutil.copytree(self.folder / name, target / name, copy_function=link_or_copy)
