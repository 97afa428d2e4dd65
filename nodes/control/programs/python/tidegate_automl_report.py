"""Says what AutoML has made of its table, before it trains."""

from __future__ import annotations

import re
import unicodedata
from typing import Any, Iterator

import numpy

from tidegate_automl_model import split_series
from tidegate_automl_scores import Judge
from tidegate_automl_task import Task
from tidegate_columns import ORDERS, Booleans, Dates, Numbers, as_text

# The command line prints a trial's log from this line to the next empty one: see nodes/client/console/src/follow/table_report.rs.
HEADING = "AutoML has read the table:"
# A line names so many columns or classes.
MAX_NAMES = 100
# Spreadsheets count days from 1900. These are the years 1954 to 2064.
SERIAL_DAYS = (20_000, 60_000)
DATE_NAME = re.compile(r"date|day|time|month|week|datum|fecha", re.IGNORECASE)


def report(task: Task, folds: list[tuple[Any, Any]], judge: Judge) -> str:
    rows = [f"{len(task.rows)} for training"]
    rows += [
        f"{len(table)} for {use}" for use, table in (("validation", task.validation), ("testing", task.test)) if table is not None
    ]
    lines = [("rows", ", ".join(rows))]
    if task.kind == "classification":
        counts = task.rows[task.target].map(as_text).value_counts()
        lines.append(
            ("classes", f"of `{task.target}`: " + _format_names([f"{label} ({count})" for label, count in counts.items()]))
        )
    else:
        target = task.rows[task.target]
        lines.append(("target", f"{_describe_column(task, task.target, 'numeric')}, from {target.min():.7g} to {target.max():.7g}"))
    kinds = task.features[0]
    for kind, label in (("numeric", "numbers"), ("datetime", "dates"), ("categorical", "categories"), ("text", "free text")):
        if names := [_describe_column(task, name, kind) for name in kinds if kinds[name] == kind]:
            lines.append((label, _format_names(names)))
    for why in dict.fromkeys(task.left_out.values()):
        lines.append(
            ("left out", _format_names([f"`{name}`" for name in task.left_out if task.left_out[name] == why]) + f": {why}")
        )
    lines += [("note", note) for note in dict.fromkeys([*task.notes, *_find_doubts(task)])]
    metric = task.settings["primary_metric"]
    score = judge.metrics[metric](numpy.concatenate([_predict_baseline(task, learnt, held) for learnt, held in folds]))
    guess = {"classification": "the most frequent class", "regression": "the mean", "forecasting": "the last value"}[task.kind]
    lines.append(("baseline", f"{metric} {score:.4g}, by always guessing {guess}"))
    return "\n".join([HEADING, *(f"  {label:<10}  {' '.join(text.splitlines())}" for label, text in lines), ""])


def _find_doubts(task: Task) -> Iterator[str]:
    """What is taken as it is written, but may be meant otherwise."""
    kinds = {**task.features[0], task.target: "categorical" if task.kind == "classification" else "numeric"}
    for name in task.rows:
        values = task.rows[name].dropna()
        if values.dtype.kind in "iuf":
            if DATE_NAME.search(name) and len(values) and values.between(*SERIAL_DAYS).all():
                yield f"`{name}` may have a spreadsheet's serial numbers of days; if so, format it as dates and save it again"
            if name in kinds and numpy.isinf(values).any():
                yield f"`{name}` has infinite values, which count as missing"
        elif kinds.get(name) == "categorical":
            spellings: dict[str, str] = {}
            for text in values.astype(str).unique():
                key = " ".join(unicodedata.normalize("NFKC", text).casefold().rstrip(".").split())
                if (first := spellings.setdefault(key, text)) != text:
                    yield f"`{name}` has both {first!r} and {text!r}; if they mean the same, spell them alike"
                    break


def _format_names(names: list[str]) -> str:
    return ", ".join(names[:MAX_NAMES]) + (f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else "")


def _describe_column(task: Task, name: str, kind: str) -> str:
    column = task.rows[name]
    form = task.reader.formats.get(name)
    details = []
    if kind == "categorical":
        count = column.dropna().map(as_text).nunique()
        details.append(f"{count} value{'s' * (count != 1)}")
    if kind == "datetime" and column.notna().any():
        details.append(f"{column.min():%Y-%m-%d} to {column.max():%Y-%m-%d}")
    if isinstance(form, Dates) and form.order:
        details.append(ORDERS[form.order])
    if isinstance(form, Booleans):
        details.append(form.noun)
    if isinstance(form, Numbers) and form.unit:
        details.append(f"in {form.unit}")
    if isinstance(form, Numbers) and form.decimal == "," and (column % 1 > 0).any():
        details.append("decimal comma")
    if column.hasnans:
        details.append(f"{column.isna().sum()} missing")
    return f"`{name}` ({', '.join(details)})" if details else f"`{name}`"


def _predict_baseline(task: Task, learnt: Any, held: Any) -> Any:
    truth = task.truth(learnt)
    weights = task.weights(learnt)
    if task.kind == "classification":
        counts = numpy.bincount(truth, weights, len(task.classes))
        return numpy.tile(counts / counts.sum(), (len(held), 1))
    guess = numpy.full(len(held), numpy.average(truth, weights=weights))
    if task.kind == "forecasting":
        last = {key: task.truth(part)[-1] for key, part in split_series(learnt, task.ids)}
        for key, part in split_series(held.reset_index(drop=True), task.ids):
            guess[part.index] = last[key]
    return guess
