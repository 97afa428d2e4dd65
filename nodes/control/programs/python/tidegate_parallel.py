"""Scores one shard of a parallel step. All shards cut the input alike, and each takes every n-th mini-batch."""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections import Counter, deque
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import Any, Iterator

from tidegate_columns import TableError
from tidegate_journal import Journal, walk_files
from tidegate_merge import Totals
from tidegate_mlflow import read_column_types
from tidegate_mltable import list_table_files, read_table
from tidegate_script import ScriptError, describe, offer_model
from tidegate_tables import Purpose, TableReader

# Stands for the folder of the step's outputs, in arguments and variables.
OUTPUTS = "@tidegate-outputs@"
# Later faults get one line each.
TRACEBACKS = 5
# The exit code of a shard that has tried all its mini-batches and has failed items. Its results are still merged.
HAS_FAILED_ITEMS = 3
# Azure ML's runner reads these among the script's arguments.
WITHOUT_EFFECT = [
    "--task_overhead_timeout",
    "--progress_update_timeout",
    "--first_task_creation_timeout",
    "--resource_monitor_interval",
    "--copy_logs_to_parent",
]


class Plan:
    """The mini-batches of the whole input. Each has the positions of its items, and the values of its partition."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.root = Path(options.input)
        self.table = None
        self.files = []
        self.notes: list[str] = []
        keys: list[str] = options.partition_key
        if options.unit == "files":
            self.files = self.list_files()
            described: Any = [(self.name(path), path.stat().st_size) for path in self.files]
            total = len(self.files)
            size = options.size
            values: Any = ([self.folder_value(path, key) for key in keys] for path in self.files)
        else:
            reader = (
                TableReader() if options.script else TableReader(Purpose.MODEL, read_column_types(os.environ["AZUREML_MODEL_DIR"]))
            )
            table = self.table = read_table(self.root, reader)
            self.notes = reader.notes
            for note in self.notes:
                print(f"warning: {note}", file=sys.stderr)
            if unknown := [key for key in keys if key not in table.columns]:
                raise ScriptError(f"the table has no column `{unknown[0]}` to partition by; it has {', '.join(map(str, table))}")
            sample = table.head(1000).to_csv(header=False, index=False).encode()
            total = len(table)
            described = sample.hex()
            size = options.size if options.unit == "rows" else max(1, options.size * min(total, 1000) // max(1, len(sample)))
            # As text, missing values are equal.
            values = zip(*(map(str, table[key]) for key in keys))
        self.batches: list[tuple[Any, dict[str, str]]] = []
        if keys:
            groups: dict[tuple[str, ...], list[int]] = {}
            for position, value in enumerate(values):
                groups.setdefault(tuple(value), []).append(position)
            self.batches = [(positions, dict(zip(keys, value))) for value, positions in groups.items()]
        else:
            self.batches = [(range(first, min(first + size, total)), {}) for first in range(0, total, size)]
        self.digest = hashlib.sha256(json.dumps([described, total, len(self.batches)]).encode()).hexdigest()

    def list_files(self) -> list[Path]:
        if (self.root / "MLTable").is_file():
            return list_table_files(self.root)
        if not self.root.is_dir():
            return [self.root]
        return list(self.walk(self.root, {self.root.resolve()}))

    def walk(self, folder: Path, seen: set[Path]) -> Iterator[Path]:
        """Follows links to directories, unless their files are listed under another name. `seen` has the tops of those."""
        links: list[Path] = []
        yield from walk_files(folder, self.refuse_unlisted, links.append)
        for link in links:
            target = link.resolve()
            if seen.isdisjoint([target, *target.parents]):
                if any(target in top.parents for top in seen):
                    raise ScriptError(f"the link {self.name(link)} leads to a directory above other files of the input; remove it")
                seen.add(target)
                yield from self.walk(link, seen)

    def refuse_unlisted(self, error: OSError) -> None:
        """Such a directory would hide items that should be scored. `lost+found` belongs to the file system."""
        folder = Path(error.filename)
        if folder.name != "lost+found":
            what = f"the directory {self.name(folder)} of the input cannot be listed: {error.strerror}"
            raise ScriptError(f"{what}; check its permissions and its datastore, and retry the run")

    def name(self, path: Path) -> str:
        return os.path.relpath(path, self.root) if path != self.root else path.name

    def folder_value(self, path: Path, key: str) -> str:
        for folder in Path(self.name(path)).parent.parts:
            if folder.startswith(f"{key}="):
                return folder[len(key) + 1 :]
        raise ScriptError(f"{self.name(path)} is in no folder `{key}=VALUE`, so it has no partition")

    def items(self, index: int) -> Any:
        positions = list(self.batches[index][0])
        return (
            [str(self.files[at]) for at in positions] if self.table is None else self.table.iloc[positions].reset_index(drop=True)
        )

    def item_names(self, index: int) -> list[str]:
        positions, partition = self.batches[index]
        if self.table is None:
            return [self.name(self.files[at]) for at in positions]
        return [
            ", ".join(f"{key}={value}" for key, value in partition.items()) or f"rows {positions[0] + 1} to {positions[-1] + 1}"
        ]


def signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        # Most real-time signals have no name.
        return f"signal {number}"


class Worker:
    """A process of its own, so that a mini-batch that hangs or crashes can be tried again."""

    def __init__(self, options: argparse.Namespace, arguments: list[str]) -> None:
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, str(Path(__file__).with_name("tidegate_worker.py")), str(theirs.fileno())]
            self.process = subprocess.Popen(command, pass_fds=[theirs.fileno()], start_new_session=True)
        self.connection = Connection(ours.detach())
        self.connection.send((options, [options.script or "model", *arguments]))
        self.is_ready = False
        self.since = 0.0
        self.index: int | None = None

    def receive(self, timeout: float | None) -> dict[str, Any] | None:
        """Its answer, if it has one. A process that has died or taken too long is ended, and its answer is an error."""
        try:
            if self.connection.poll():
                return self.connection.recv()
        except (EOFError, ConnectionError):
            self.process.wait()
        if (code := self.process.poll()) is not None:
            how = f"exited with code {code}" if code >= 0 else f"was killed by {signal_name(-code)}"
            why = f"the script's process {how}" + ("; it may have run out of memory" if code == -signal.SIGKILL else "")
        elif self.index is not None and timeout and time.monotonic() - self.since > timeout:
            why = f"run() took more than {timeout:g} s; raise `retry_settings.timeout`, or lower `mini_batch_size`"
        else:
            return None
        self.kill()
        return {"error": why + "\n"}

    def send(self, message: Any) -> None:
        try:
            self.connection.send(message)
        except ConnectionError:
            # `receive` finds that it has died.
            return

    def kill(self) -> None:
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()
        self.connection.close()


class Shard:
    def __init__(self, options: argparse.Namespace, arguments: list[str], limits: dict[str, Any]) -> None:
        self.options = options
        self.limits = limits
        self.plan = Plan(options)
        self.number = int(os.environ["TIDEGATE_ARRAY_INDEX"])
        count = int(os.environ["TIDEGATE_ARRAY_COUNT"])
        self.journal = Journal(Path(os.environ["TIDEGATE_CHECKPOINT_DIR"]), self.plan.digest)
        if limits["needs_all"]:
            self.journal.forget_incomplete()
        self.own = range(self.number, len(self.plan.batches), count)
        self.waiting = deque(index for index in self.own if index not in self.journal.records)
        self.totals = Totals(self.journal.records.values())
        self.is_stopped = False
        self.tries: Counter[int] = Counter()
        self.workers: list[Worker] = []
        outputs = str(self.journal.outputs)
        for name in ["", *options.folder]:
            (self.journal.outputs / name).mkdir(exist_ok=True)
        os.environ.update({name: value.replace(OUTPUTS, outputs) for name, value in os.environ.items() if OUTPUTS in value})
        self.arguments = [argument.replace(OUTPUTS, outputs) for argument in arguments]
        done = len(self.own) - len(self.waiting)
        print(f"shard {self.number} has {len(self.own)} of {len(self.plan.batches)} mini-batches; {done} were done before")

    def score(self) -> int:
        signal.signal(signal.SIGTERM, lambda *_: setattr(self, "is_stopped", True))
        try:
            while not self.is_stopped and (self.waiting or any(worker.index is not None for worker in self.workers)):
                self.turn()
            if self.is_stopped:
                return 128 + signal.SIGTERM
            self.shut_down()
        finally:
            self.journal.save()
            for worker in self.workers:
                worker.kill()
            print(f"shard {self.number}: {self.totals}")
        target = Path(self.options.results, str(self.number))
        self.journal.publish(target)
        plan = {
            "plan": self.plan.digest,
            "batches": len(self.plan.batches),
            "notes": self.plan.notes,
            "script": self.options.script,
        }
        (target / "shard.json").write_text(json.dumps({**plan, **self.limits}))
        # Only a shard that has failed is retried.
        return HAS_FAILED_ITEMS if self.limits["needs_all"] and self.totals.scored < self.totals.read else 0

    def turn(self) -> None:
        starting = sum(not worker.is_ready for worker in self.workers)
        for _ in range(min(self.options.concurrency - len(self.workers), len(self.waiting) - starting)):
            self.workers.append(Worker(self.options, self.arguments))
        for worker in self.workers:
            if worker.is_ready and worker.index is None and self.waiting:
                index = worker.index = self.waiting.popleft()
                worker.send((index, self.plan.items(index), self.plan.batches[index][1]))
                worker.since = time.monotonic()
        wait([worker.connection for worker in self.workers], 0.1)
        for worker in self.workers:
            reply = worker.receive(self.options.timeout)
            if reply is None or self.is_stopped and "error" in reply:
                continue
            if not worker.is_ready and "error" in reply:
                raise ScriptError(f"the script could not start:\n{reply['error'].rstrip()}")
            if worker.index is not None:
                self.note(worker.index, reply)
            worker.is_ready = True
            worker.index = None
        self.workers = [worker for worker in self.workers if not worker.connection.closed]
        if self.journal.unsaved and self.journal.is_due():
            self.journal.save()
            progress = Path(os.environ["TIDEGATE_PROGRESS_FILE"])
            progress.with_name(".shard").write_text(f"{100 * len(self.journal.records) // len(self.own)}% {self.totals}\n")
            progress.with_name(".shard").replace(progress)
        if excess := self.totals.excess(self.limits, len(self.plan.batches)):
            raise ScriptError(f"{excess}; {self.totals} so far")

    def note(self, index: int, reply: dict[str, Any]) -> None:
        positions, partition = self.plan.batches[index]
        record: dict[str, Any] = {"index": index, "read": len(positions), "scored": 0}
        if "error" in reply:
            self.tries[index] += 1
            names = self.plan.item_names(index)
            line = reply["error"].splitlines()[-1]
            what = f"mini-batch {index} ({names[0]}{', ...' if len(names) > 1 else ''}) failed in try {self.tries[index]}"
            print(f"{what}: {reply['error'].rstrip() if sum(self.tries.values()) <= TRACEBACKS else line}", file=sys.stderr)
            if self.tries[index] <= self.options.retries:
                self.waiting.append(index)
                return
            record["error"] = line
        else:
            # The rows for a partition, such as a forecast, do not stand for its items one by one.
            record["scored"] = len(positions) if partition else min(reply["count"], len(positions))
            record["returned"] = reply["count"]
            if reply.get("notes"):
                record["notes"] = reply["notes"]
            if self.limits["header"] and reply.get("header"):
                record["header"] = reply["header"]
        if record["scored"] < record["read"]:
            record["items"] = self.plan.item_names(index)
        self.journal.add(record, reply.get("rows", b""))
        self.totals.add(record)

    def shut_down(self) -> None:
        ready = [worker for worker in self.workers if worker.is_ready]
        for worker in ready:
            worker.send(None)
        if any(worker.process.wait() for worker in ready):
            raise ScriptError("the script failed in shutdown(), or as its process ended")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["input", "results", "script", "model", "model-name", "unit", "logging-level"]:
        parser.add_argument(f"--{name}")
    for name in ["size", "concurrency", "retries", "timeout", "error-threshold", "mini-batch-error-threshold"]:
        parser.add_argument(f"--{name}", type=int)
    for name in ["partition-key", "folder"]:
        parser.add_argument(f"--{name}", action="append", default=[])
    parser.add_argument("--keep-rows", action="store_true")
    split = sys.argv.index("--")
    options = parser.parse_args(sys.argv[1:split])
    arguments = sys.argv[split + 1 :]
    azure = argparse.ArgumentParser("program_arguments", add_help=False, allow_abbrev=False)
    azure.add_argument("--allowed_failed_count", type=int, default=options.mini_batch_error_threshold)
    azure.add_argument("--allowed_failed_percent", type=float)
    azure.add_argument("--append_row_dataframe_header", default="False")
    given = azure.parse_known_args(arguments)[0]
    if idle := [name for name in WITHOUT_EFFECT if name in arguments]:
        print(f"warning: only the script gets {', '.join(idle)}; Tidegate has no such setting", file=sys.stderr)
    items, mini_batches, percent = options.error_threshold, given.allowed_failed_count, given.allowed_failed_percent
    limits = {
        "needs_all": items is None and mini_batches is None and percent is None,
        "items": -1 if items is None else items,
        "mini_batches": -1 if mini_batches is None else mini_batches,
        "percent": 100 if percent is None else percent,
        "header": given.append_row_dataframe_header.lower() == "true",
    }
    try:
        if options.model:
            offer_model(options.model, options.model_name)
        return Shard(options, arguments, limits).score()
    except Exception as error:
        sys.stderr.write(f"error: {error}\n" if isinstance(error, TableError) else describe(error))
        return 1


if __name__ == "__main__":
    sys.exit(main())
