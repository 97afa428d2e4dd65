"""The calls about what runs measured, and about models. pandas and MLflow are imported only by the calls that need them."""

import importlib
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from typing_extensions import NotRequired, TypedDict, Unpack

from . import _tracked
from ._display import ProgressBar, Table
from ._import import ImportReport, StoreImport
from ._link import Link, segment
from ._modes import HasCalls, Mode, call
from ._program import find_program
from .errors import UsageError
from .run import Run
from .types import AssetView, TrackedRun

if TYPE_CHECKING:
    from pandas import DataFrame


class ListedRun(TrackedRun):
    #: What commands and calls take for it: the name of its job, `NAME[INDEX]` for an element, or else its id.
    label: str
    array_value: NotRequired[str]


class RunFilters(TypedDict, total=False):
    """The options of `tidegate run list`. Without `limit`, all runs that match are listed."""

    where: str | None
    sort: str | None
    experiment: str | None
    job: str | Run[Any] | None
    state: str | None
    since: str | None
    owner: str | None
    limit: int | None


def _import_package(name: str) -> Any:
    try:
        return importlib.import_module(name)
    except ImportError as error:
        raise UsageError(f"this call needs the package {name} ({error}); install it with `pip install {name}`") from error


def _format_options(given: Mapping[str, object]) -> list[str]:
    return [f"--{key}={value.name if isinstance(value, Run) else value}" for key, value in given.items() if value is not None]


def _repeat_option(option: str, values: str | Iterable[str]) -> list[str]:
    return [f"--{option}={value}" for value in ([values] if isinstance(values, str) else values)]


class TrackingCalls(HasCalls[Mode]):
    _link: Link

    async def _list_tracked(self, filters: RunFilters) -> Table[ListedRun]:
        if find_program():
            named = {("user" if key == "owner" else key): value for key, value in filters.items()}
            options = _format_options({**named, "limit": filters.get("limit") or 2**31})
            page = await self._link.program(["run", "list", "--tracked", *options], has_keywords=True)
        else:
            page = await _tracked.list_runs(self._link, filters)
        table = Table[ListedRun](page["items"], ["label", "name", "experiment", "status", "started"])
        table.has_more = "next_cursor" in page
        for metric in (metric for run in table for metric in run["metrics"].values()):
            # JSON has NaN and infinities as texts.
            metric.update({"last": float(metric["last"]), "min": float(metric["min"]), "max": float(metric["max"])})
        return table

    @call
    async def tracked_runs(self, **filters: Unpack[RunFilters]) -> Table[ListedRun]:
        """Jobs, elements, nested runs and runs of notebooks, with their parameters, tags and metrics."""
        return await self._list_tracked(filters)

    @call
    async def runs_frame(self, **filters: Unpack[RunFilters]) -> "DataFrame":
        """One row for each run. Columns are named as in conditions: `params.lr`, `metrics.loss`, `min(metrics.loss)`."""
        pandas = _import_package("pandas")
        rows = []
        first = "label id name job element array_value parent experiment user status started ended".split()
        for run in await self._list_tracked(filters):
            row = {key: value for key, value in run.items() if key in first}
            row |= {f"params.{key}": value for key, value in run["params"].items()}
            row |= {f"tags.{key}": value for key, value in run["tags"].items()}
            for key, metric in run["metrics"].items():
                row |= {
                    f"metrics.{key}": metric["last"],
                    f"min(metrics.{key})": metric["min"],
                    f"max(metrics.{key})": metric["max"],
                }
            rows.append(row)
        frame = pandas.DataFrame(rows, columns=first + sorted({key for row in rows for key in row} - set(first)))
        for column in frame:
            if column in ("started", "ended"):
                frame[column] = pandas.to_datetime(frame[column], utc=True)
            elif column == "array_value" or column.startswith("params."):
                # A column stays text unless all of its values are numbers. With leading zeros, digits are a name.
                with suppress(ValueError, TypeError):
                    if not frame[column].astype(str).str.match(r"0\d").any():
                        frame[column] = pandas.to_numeric(frame[column])
        return frame.set_index("label").rename_axis("run")

    @call
    async def metrics_frame(self, *runs: str | Run[Any], keys: str | Iterable[str] = ()) -> "DataFrame":
        """One row for every point of these runs. A job comes with its elements and nested runs.

        The columns are `run`, `name`, `metric`, `step`, `time`, `value` and `attempt`.
        """
        pandas = _import_package("pandas")
        names = [run.name if isinstance(run, Run) else run for run in runs]
        if not names:
            page: dict[str, Any] = {"items": []}
        elif find_program():
            page = await self._link.program(["run", "metrics", *_repeat_option("key", keys), "--", *names])
        else:
            page = await _tracked.list_metrics(self._link, names, [keys] if isinstance(keys, str) else list(keys))
        rows = [
            (run["label"], run["name"], key, point["step"], point["time_ms"], float(point["value"]), point["attempt"])
            for run in page["items"]
            for key, points in run["metrics"].items()
            for point in points
        ]
        frame = pandas.DataFrame(rows, columns="run name metric step time value attempt".split())
        return frame.assign(time=pandas.to_datetime(frame["time"], unit="ms", utc=True, errors="coerce"))

    @call
    async def models(self) -> Table[AssetView]:
        """All versions of the registered models."""
        return await self._link.table("/models", "name version aliases stage added_at")

    @call
    async def register_model(
        self,
        name: str,
        path: str | os.PathLike[str] | None = None,
        *,
        run: str | Run[Any] | None = None,
        output: str | None = None,
        aliases: str | Iterable[str] = (),
        tags: Mapping[str, object] | None = None,
        description: str | None = None,
        progress: bool | None = None,
    ) -> AssetView:
        """Adds a version from a local folder or file; with `run`, from this path or this named `output` of the run."""
        options = _format_options({"run": run, "output-name": output, "description": description}) + _repeat_option(
            "alias", aliases
        )
        options += _repeat_option("tag", (f"{key}={value}" for key, value in (tags or {}).items()))
        paths = [] if path is None else [os.fspath(path)]
        return await self._link.program(["model", "register", *options, "--", name, *paths], progress=progress, has_keywords=True)

    @call
    async def set_model_alias(self, name: str, alias: str, version: str | int) -> AssetView:
        """Lets the alias mean this version, and no other."""
        path = f"/models/{segment(name)}/versions/{segment(str(version))}/set"
        return await self._link.request_json("POST", path, body={"aliases": [alias]})

    @call
    async def download_model(
        self, model: str, folder: str | os.PathLike[str] | None = None, *, progress: bool | None = None
    ) -> Path:
        """Writes the files of `NAME`, `NAME:2` or `NAME@champion` to a folder, by default `NAME-VERSION`. Returns the folder."""
        options = _format_options({"path": folder and os.fspath(folder)})
        return Path(
            (await self._link.program(["model", "download", *options, "--", model], progress=progress))["folder"]
        ).absolute()

    @call
    async def import_mlflow(
        self, source: str | os.PathLike[str], *, experiments: str | Iterable[str] = (), progress: bool | None = None
    ) -> ImportReport:
        """Copies an MLflow store into the workspace: a folder such as `mlruns`, a SQLite file, or a tracking URI.

        A second call adds only what is new. What could not be copied is logged as a warning, and is in the report's `problems`.
        """
        with ProgressBar(progress) as bar:
            work = StoreImport(_import_package("mlflow"), os.fspath(source), self._link, bar)
            return await work.copy({experiments} if isinstance(experiments, str) else set(experiments))
