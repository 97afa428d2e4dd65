"""Reads tracked runs over the REST API where the program is not installed. Results have the form that its commands print."""

import re
import time
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from typing import Any

from ._link import Link, segment
from .errors import Refused, UsageError

#: The most runs that the server sends at once.
PAGE = 1000
#: The points that one request reads, unless a single metric has more.
POINTS_PER_REQUEST = 50_000
STATUSES = {"queued": "SCHEDULED", "running": "RUNNING", "completed": "FINISHED", "failed": "FAILED", "canceled": "KILLED"}
UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}


async def list_runs(link: Link, filters: Mapping[str, Any]) -> dict[str, Any]:
    """Does what `tidegate run list --tracked` does."""
    if unknown := set(filters) - {"where", "sort", "experiment", "job", "state", "since", "owner", "limit"}:
        raise UsageError(f"there is no filter {min(unknown)!r}")
    limit, owner = filters.get("limit"), filters.get("owner")
    query = {
        "experiment": filters.get("experiment"),
        "job": getattr(filters.get("job"), "name", filters.get("job")),
        "filter": _build_condition(filters),
        "order_by": filters.get("sort"),
    }
    try:
        # The server cannot filter by owner. One run more than the limit shows that there are more.
        runs = await _search(link, query, limit + 1 if limit and not owner else None)
    except Refused as error:
        if error.status == 400:
            raise UsageError(str(error)) from None
        raise
    runs = [run for run in runs if not owner or owner in (run["user"], run["user"].partition(":")[0])]
    more = {"next_cursor": ""} if limit and len(runs) > limit else {}
    return {"items": await _add_labels(link, runs[: limit or None]), **more}


async def list_metrics(link: Link, names: Sequence[str], keys: Sequence[str]) -> dict[str, Any]:
    """Does what `tidegate run metrics` does."""
    runs = await _add_labels(link, [run for name in names for run in await _find_runs(link, name)])
    for key in keys:
        if not any(key in run["metrics"] for run in runs):
            raise UsageError(f"none of these runs has the metric `{key}`; without `keys`, all are returned")
    items = []
    for run in runs:
        points: dict[str, Any] = {}
        for group in _group_keys(run["metrics"], set(keys or run["metrics"])):
            query = {"first_key": group[0], "last_key": group[-1]}
            found = (await link.request_json("GET", f"/tracked-runs/{segment(run['id'])}/metrics", query))["metrics"]
            points |= {key: found.get(key, []) for key in group}
        items.append({"label": run["label"], "name": run["name"], "metrics": points})
    return {"items": items}


def _group_keys(summaries: Mapping[str, Any], wanted: set[str]) -> list[list[str]]:
    """Splits the wanted metrics into groups of neighbours, each of which one request fetches as a range."""
    groups: list[list[str]] = []
    space = 0
    for key in sorted(summaries):
        count = summaries[key]["count"]
        if key not in wanted:
            space = 0
        elif groups and count <= space:
            groups[-1].append(key)
            space -= count
        else:
            groups.append([key])
            space = POINTS_PER_REQUEST - count
    return groups


async def _search(link: Link, query: Mapping[str, object], limit: int | None) -> list[Any]:
    trials = True if query.get("job") else None
    return await link.table("/tracked-runs", "", {**query, "limit": PAGE, "trials": trials}, limit)


async def _find_runs(link: Link, name: str) -> list[Any]:
    """The tracked runs of a job, of a sweep's trials or of a pipeline's steps; or the one with this ID or label."""
    if element := re.fullmatch(r"(.+)\[\d+\]", name):
        # The server counts elements from 0, but a label has the array's own index.
        of_job = await _add_labels(link, await _search(link, {"job": element[1]}, None))
        if found := [run for run in of_job if run["label"] == name]:
            return found
        raise UsageError(f"there is no element {name}; `tracked_runs(job={element[1]!r})` lists them")
    try:
        runs = await _search(link, {"job": name}, None)
    except Refused as error:
        if error.kind != "unknown-run":
            raise
        return await link.table("/tracked-runs", "", {"runs": name})
    runs.sort(key=lambda run: (len(run["job"]), run["job"], run.get("element", -1), not run.get("is_job"), run.get("started", "")))
    path = f"/runs/{segment(name)}"
    is_sweep = any(run.get("sweep") == name for run in runs)
    if not is_sweep and (await link.request_json("GET", path + "/wait", {"timeout_s": 0})).get("is_pipeline"):
        for row in await link.table(path + "/tree", ""):
            if row["depth"] == 1 and {"step", "name"} <= set(row):
                runs += await _search(link, {"job": row["name"]}, None)
    return runs


async def _add_labels(link: Link, runs: list[Any]) -> list[Any]:
    """Adds the name that calls take for each run, and the value of each element of an array."""
    arrays: dict[str, str | list[str] | None] = {}
    for run in runs:
        label = run.get("job")
        if (element := run.get("element")) is not None:
            if label not in arrays:
                job = (await link.request_json("GET", f"/runs/{segment(label)}"))["job"]
                arrays[label] = job.get("tidegate", {}).get("array")
            array = arrays[label]
            if isinstance(array, list):
                run["array_value"] = array[element]
            label = f"{label}[{_find_index(array, element) if isinstance(array, str) else element}]"
        run["label"] = label if run.get("is_job") else run["id"]
    return runs


def _find_index(indices: str, element: int) -> int:
    """The index of an element, counted from 0, among indices such as `1,5,10-50:10`."""
    for part in indices.split(","):
        bounds, _, step = part.partition(":")
        first, _, last = bounds.partition("-")
        span = range(int(first), int(last or first) + 1, int(step or 1))
        if element < len(span):
            return span[element]
        element -= len(span)
    raise UsageError(f"the server has sent an element that the array {indices} does not have")


def _build_condition(filters: Mapping[str, Any]) -> str | None:
    conditions = [where] if (where := (filters.get("where") or "").strip()) else []
    if states := filters.get("state"):
        names = states.lower().replace("cancelled", "canceled").replace(" ", "").split(",")
        if not set(names) <= set(STATUSES):
            raise UsageError(f"`state` {states}: tracked runs are {', '.join(map(str.title, STATUSES))}")
        conditions.append(" OR ".join(f"status = '{STATUSES[name]}'" for name in names))
    if since := filters.get("since"):
        conditions.append(f"start_time >= {max(_parse_start(str(since)), 0) * 1000:.0f}")
    return " AND ".join(f"({condition})" for condition in conditions) or None


def _parse_start(text: str) -> float:
    """Seconds since 1970, of a span before now or of a date. A date without a time zone is in UTC."""
    if re.fullmatch(r"(\d+[smhdw])+", text):
        return time.time() - sum(int(count) * UNIT_SECONDS[unit] for count, unit in re.findall(r"(\d+)(\w)", text))
    try:
        moment = datetime.fromisoformat(re.sub("Z$", "+00:00", text))
    except ValueError:
        raise UsageError(f"`since` {text}: give a span such as 2d, or a date such as 2027-03-31") from None
    return moment.replace(tzinfo=moment.tzinfo or timezone.utc).timestamp()
