"""Ends a parallel step: joins the rows of its shards in the order of the input, gathers their files, and counts."""

from __future__ import annotations

import argparse
import filecmp
import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any, Iterable

from tidegate_journal import Record, read_segments, walk_files

# The log names so many failed mini-batches.
NAMED = 10
# The result of the run quotes so many notes of the reader of tables.
QUOTED_NOTES = 2


class Totals:
    def __init__(self, records: Iterable[Record]) -> None:
        self.read = self.scored = self.failed_batches = 0
        for record in records:
            self.add(record)

    def add(self, record: Record) -> None:
        self.read += record["read"]
        self.scored += record["scored"]
        self.failed_batches += "error" in record

    def __str__(self) -> str:
        return f"{self.read} items read, {self.scored} scored, {self.read - self.scored} failed"

    def excess(self, limits: dict[str, Any], batches: int) -> str | None:
        """Says which limit the failures have passed."""
        if 0 <= limits["items"] < self.read - self.scored:
            return f"more items failed than `error_threshold` allows ({limits['items']}); an item without a row counts as failed"
        if 0 <= limits["mini_batches"] < self.failed_batches:
            return f"more mini-batches failed than `mini_batch_error_threshold` allows ({limits['mini_batches']})"
        if self.failed_batches * 100 > limits["percent"] * batches:
            return f"more mini-batches failed than --allowed_failed_percent allows ({limits['percent']:g})"
        return None


def gather_files(shards: list[Path]) -> list[str]:
    """Copies what the scripts wrote to the step's outputs. Returns warnings."""
    clashes = []
    written = set()
    for shard in shards:
        for source in walk_files(shard / "outputs"):
            below = source.relative_to(shard / "outputs")
            target = Path(os.environ[f"AZURE_ML_OUTPUT_{below.parts[0]}"], *below.parts[1:])
            if target in written and not filecmp.cmp(source, target, shallow=False):
                clashes.append(below)
                target = Path("outputs", f"shard-{shard.name}", below)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)
            written.add(target)
    return [f"several shards wrote {clashes[0]}, so later files of one name are in outputs/shard-N"] if clashes else []


def join_rows(records: list[Record], target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    with target.open("ab") as rows:
        rows.write(next((record["header"] for record in records if "header" in record), "").encode())
        for record in records:
            with open(record["segment"], "rb") as segment:
                segment.seek(record["position"])
                rows.write(segment.read(record["bytes"]))


def report_failures(records: list[Record]) -> None:
    failed = [record for record in records if record["scored"] < record["read"]]
    if not failed:
        return
    with open("outputs/failed.jsonl", "w") as file:
        for number, record in enumerate(failed):
            line = {"mini_batch": record["index"], "items": record["items"]}
            why = record.get("error", f"run() returned {record['scored']} rows for {record['read']} items")
            if record["scored"]:
                line["missing"] = record["read"] - record["scored"]
                why += f", so the result lacks {line['missing']} of these {record['read']}; only the script knows which"
            print(json.dumps({**line, "error": why}), file=file)
            if number < NAMED:
                print(f"mini-batch {record['index']} ({', '.join(record['items'])[:200]}): {why}", file=sys.stderr)
    print("outputs/failed.jsonl lists each mini-batch with a failure", file=sys.stderr)


def report_notes(notes: list[str]) -> list[str]:
    """Saves what the reader of tables has skipped or guessed. Returns what the run's result says of that."""
    if notes:
        Path("outputs/notes.txt").write_text("".join(f"{note}\n" for note in notes), "utf-8", "replace")
    more = [f"outputs/notes.txt has all {len(notes)} notes"] if len(notes) > QUOTED_NOTES else []
    return [note[:200] for note in notes[:QUOTED_NOTES]] + more


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    parser.add_argument("--rows", type=Path)
    options = parser.parse_args()
    shards = sorted(options.results.iterdir(), key=lambda shard: int(shard.name))
    plans = [json.loads((shard / "shard.json").read_text()) for shard in shards]
    by_index = {}
    for shard in shards:
        for segment, head, position in read_segments(shard):
            for record in head["records"]:
                # After a loss, a mini-batch that had failed has a later record too.
                by_index[record["index"]] = {**record, "segment": segment, "position": position}
                position += record["bytes"]
    if any(plan != plans[0] for plan in plans) or len(by_index) != plans[0]["batches"]:
        sys.exit("error: the shards did not see the same input; submit the job again once it stays unchanged")
    records = [by_index[index] for index in range(len(by_index))]
    os.makedirs("outputs", exist_ok=True)
    # An earlier merge may have left these, and rows are appended.
    for earlier in filter(None, [options.rows, Path("outputs/failed.jsonl")]):
        earlier.unlink(missing_ok=True)
    warnings = gather_files(shards)
    totals = Totals(records)
    if options.rows:
        join_rows(records, options.rows)
    report_failures(records)
    fault = totals.excess(plans[0], len(records))
    fault = fault or (None if totals.scored else "nothing was scored" if records else "the input is empty")
    if not fault and plans[0]["needs_all"] and totals.scored < totals.read:
        fault = "`tidegate run retry` scores the failed items again, and `error_threshold` allows some"
    warnings += report_notes(plans[0]["notes"] + [note for record in records for note in record.get("notes", [])])
    returned = sum(record.get("returned", record["scored"]) for record in records)
    # A model returns a row for each row of a file. What the rows of a script stand for is unknown.
    rows = [f"{returned} row{'s' * (returned != 1)} returned"] if returned != totals.scored and not plans[0]["script"] else []
    text = "; ".join([str(totals), *rows, *warnings, *filter(None, [fault])])
    counts = {"read": totals.read, "scored": totals.scored, "failed": totals.read - totals.scored, "rows": returned}
    Path("outputs/summary.json").write_text(json.dumps({**counts, "text": text}) + "\n")
    print(text, file=sys.stderr if fault else sys.stdout)
    return 1 if fault else 0


if __name__ == "__main__":
    sys.exit(main())
