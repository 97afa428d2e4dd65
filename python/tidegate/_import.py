"""Copies a store of MLflow. MLflow's client reads it, and the link writes by MLflow's API, with its trust and fail-over.

Each copy has a tag that names its original, so a later import finds it. Points and files may be written twice.
"""

import asyncio
import functools
import hashlib
import importlib
import json
import os
import re
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote, urlparse

from typing_extensions import TypedDict

from ._display import ProgressBar
from ._link import Link
from ._modes import Awaiting
from ._program import log
from .errors import Refused, TidegateError, UsageError

ORIGIN = "tidegate.imported_from"
#: A digest of what the original had when the run was copied in full.
COPIED = "tidegate.imported_state"
ARTIFACTS = "/api/2.0/mlflow-artifacts/artifacts"
ITEM_ID = r"(?:m-)?[0-9a-f]{32}"


class ImportReport(TypedDict):
    """What a call has added, or has brought up to date."""

    experiments: int
    runs: int
    points: int
    files: int
    model_versions: int
    problems: list[str]


def _to_pairs(values: Mapping[str, object]) -> list[dict[str, str]]:
    return [{"key": key, "value": str(value)} for key, value in values.items()]


def _parse_tags(item: Mapping[str, Any]) -> dict[str, str]:
    return {tag["key"]: tag.get("value", "") for tag in item.get("tags", [])}


def _to_point(metric: Any) -> dict[str, object]:
    # As a text, NaN and infinities are JSON too.
    return {"key": metric.key, "value": repr(float(metric.value)), "step": metric.step, "timestamp": metric.timestamp}


class StoreImport:
    def __init__(self, mlflow: Any, source: str, link: Link, bar: ProgressBar) -> None:
        self._mlflow = mlflow
        self._link = link
        self._bar = bar
        self._uri = source
        self._report = ImportReport(experiments=0, runs=0, points=0, files=0, model_versions=0, problems=[])
        #: The id of the copy of each run and logged model.
        self._ids: dict[str, str] = {}
        #: Where the artifacts may be if the store was moved: MLflow has their absolute paths.
        self._roots: list[Path] = []
        self._absent: set[Path] = set()
        #: The folders of which a file could not be copied.
        self._incomplete: set[str] = set()
        local = unquote(urlparse(source).path) if source.startswith("file:") else source.removeprefix("sqlite:///")
        if "://" not in local and not local.startswith("databricks"):
            path = Path(local).expanduser().absolute()
            # MLflow would make a new store there.
            if not path.is_file() and not any(path.glob("*/meta.yaml")):
                raise UsageError(f"{path} is not an MLflow store; give an mlruns directory, a SQLite file, or a tracking URI")
            self._uri = f"sqlite:///{path}" if path.is_file() else path.as_uri()
            self._roots = [path, path.parent / "mlruns", path.parent / "mlartifacts"]

    async def _read(self, read: Callable[..., Any], *arguments: object, **keywords: object) -> Any:
        work = functools.partial(read, *arguments, **keywords)
        return await asyncio.to_thread(work) if isinstance(self._link.mode, Awaiting) else work()

    async def _read_all(self, search: Callable[..., Any], *arguments: object) -> list[Any]:
        pages = [await self._read(search, *arguments)]
        while pages[-1].token:
            pages.append(await self._read(search, *arguments, page_token=pages[-1].token))
        return [item for page in pages for item in page]

    async def _request(self, route: str, method: str = "POST", /, **fields: object) -> Any:
        path = f"/api/2.0/mlflow/{route}"
        if method == "GET":
            return await self._link.request_json(method, path, query=fields)
        return await self._link.request_json(method, path, body={key: value for key, value in fields.items() if value is not None})

    async def _search(self, route: str, items: str, method: str = "POST", /, **fields: object) -> list[Any]:
        pages = [await self._request(f"{route}/search", method, **fields)]
        while token := pages[-1].get("next_page_token"):
            pages.append(await self._request(f"{route}/search", method, **fields, page_token=token))
        return [item for page in pages for item in page.get(items, [])]

    def _report_problem(self, text: str) -> None:
        log.warning("%s", text)
        self._report["problems"].append(text)

    @contextmanager
    def _catch_problems(self, what: str) -> Iterator[None]:
        """One damaged item does not keep the others out. A lost connection or a missing role ends the import."""
        try:
            yield
        except Exception as error:
            if isinstance(error, TidegateError) and not (isinstance(error, Refused) and error.status in (400, 404, 413)):
                raise
            self._report_problem(f"cannot import {what}: {error}")

    async def copy(self, names: set[str]) -> ImportReport:
        # Without this, MLflow 3 refuses to open a folder.
        is_own = "MLFLOW_ALLOW_FILE_STORE" not in os.environ
        os.environ.setdefault("MLFLOW_ALLOW_FILE_STORE", "true")
        try:
            self._source = await self._read(self._mlflow.MlflowClient, self._uri, self._uri)
            experiments = await self._read_all(self._source.search_experiments)
            if unknown := names - {experiment.name for experiment in experiments}:
                raise UsageError(f"`experiments`: the store has no {sorted(unknown)}")
            await self._copy_experiments([experiment for experiment in experiments if not names or experiment.name in names])
            with self._catch_problems("the registered models"):
                await self._copy_registry(is_whole=not names)
        except self._mlflow.MlflowException as error:
            raise UsageError(f"MLflow cannot read the store: {error}") from error
        finally:
            if is_own:
                os.environ.pop("MLFLOW_ALLOW_FILE_STORE", None)
        return self._report

    async def _copy_experiments(self, experiments: list[Any]) -> None:
        there = {
            experiment["name"]: experiment["experiment_id"]
            for experiment in await self._search("experiments", "experiments", view_type="ALL")
        }
        # A copy may have been moved or deleted since.
        copies = dict(experiment_ids=list(there.values()), filter=f"tags.`{ORIGIN}` LIKE '%'")
        known = {_parse_tags(run["data"])[ORIGIN]: run for run in await self._search("runs", "runs", run_view_type="ALL", **copies)}
        models = {
            _parse_tags(model["info"])[ORIGIN]: model["info"] for model in await self._search("logged-models", "models", **copies)
        }
        runs: list[tuple[Any, Any]] = []
        logged = []
        # Runs name their parents and models, so all get their ids first.
        for experiment in experiments:
            with self._catch_problems(f"experiment {experiment.name}"):
                if not (target := there.get(experiment.name)):
                    made = await self._request("experiments/create", name=experiment.name, tags=_to_pairs(experiment.tags))
                    target = made["experiment_id"]
                    self._report["experiments"] += 1
                for run in await self._read_all(self._source.search_runs, [experiment.experiment_id]):
                    self._bar.show(f"finding runs: {len(runs)}")
                    info = run.info
                    fields = dict(experiment_id=target, run_name=info.run_name, user_id=info.user_id, start_time=info.start_time)
                    tags = _to_pairs({ORIGIN: info.run_id})
                    copy = known.get(info.run_id) or (await self._request("runs/create", **fields, tags=tags))["run"]
                    self._ids[info.run_id] = copy["info"]["run_id"]
                    if copy["info"]["lifecycle_stage"] == "active":
                        runs.append((run, copy))
                logged += [(model, target) for model in await self._list_logged_models(experiment)]
        for at, (model, target) in enumerate(logged):
            self._bar.show(f"logged model {at + 1} of {len(logged)}", at / len(logged))
            with self._catch_problems(f"the logged model {model.model_id}"):
                await self._copy_logged_model(model, target, models.get(model.model_id))
        for at, (run, copy) in enumerate(runs):
            self._bar.show(f"run {at + 1} of {len(runs)}: {run.info.run_name}", at / len(runs))
            with self._catch_problems(f"run {run.info.run_name} ({run.info.run_id})"):
                await self._copy_run(run, copy)

    async def _list_logged_models(self, experiment: Any) -> list[Any]:
        """Since MLflow 3 the files of a model are beside its run."""
        try:
            search = getattr(self._source, "search_logged_models", None)
            return await self._read_all(search, [experiment.experiment_id]) if search else []
        except self._mlflow.MlflowException as error:
            if error.error_code != "ENDPOINT_NOT_FOUND":
                raise
            return []

    async def _copy_logged_model(self, model: Any, experiment: str, copy: Any) -> None:
        run = self._ids.get(model.source_run_id)
        fields = dict(experiment_id=experiment, name=model.name, model_type=model.model_type, source_run_id=run)
        tags = _to_pairs({**model.tags, ORIGIN: model.model_id})
        copy = copy or (await self._request("logged-models", **fields, params=_to_pairs(model.params), tags=tags))["model"]["info"]
        own = self._ids[model.model_id] = copy["model_id"]
        if copy["status"] == "LOGGED_MODEL_PENDING" and (files := await self._list_files(model.artifact_location))[1]:
            await self._copy_files(*files, f"{own}/artifacts")
            points = [{**_to_point(metric), "model_id": own} for metric in model.metrics or []]
            if run:
                await self._log(run, "metrics", points)
            await self._request(f"logged-models/{own}", "PATCH", status="LOGGED_MODEL_READY")

    async def _log(self, run: str | None, kind: str, items: list[Any]) -> None:
        batch_size = 1000 if kind == "metrics" else 100
        for at in range(0, len(items), batch_size):
            await self._request("runs/log-batch", run_id=run, **{kind: items[at : at + batch_size]})

    async def _copy_run(self, run: Any, copy: Any) -> None:
        info = run.info
        own = copy["info"]["run_id"]
        name = f"run {info.run_name} ({info.run_id})"
        tags = {key: value for key, value in run.data.tags.items() if key not in (ORIGIN, COPIED)}
        for key in [key for key in tags if key.startswith("mlflow.")]:
            tags[key] = re.sub(ITEM_ID, lambda old: self._ids.get(old[0], old[0]), tags[key])
        repository = None
        files: dict[str, int] = {}
        with self._catch_problems(f"the artifacts of {name}"):
            repository, files = await self._list_files(info.artifact_uri)
        latest = sorted(json.dumps(_to_point(metric)) for metric in run.data.to_proto().metrics)
        state = json.dumps([info.status, info.end_time, latest, run.data.params, tags, files], sort_keys=True)
        state = hashlib.sha256(state.encode()).hexdigest()
        if _parse_tags(copy["data"]).get(COPIED) == state:
            return
        problems = len(self._report["problems"])
        await self._request("runs/update", run_id=own, status=info.status, end_time=info.end_time)
        for key in run.data.metrics:
            with self._catch_problems(f"the metric {key} of {name}"):
                points = await self._read(self._source.get_metric_history, info.run_id, key)
                await self._log(own, "metrics", [_to_point(point) for point in points])
                self._report["points"] += len(points)
        for kind, values in [("params", run.data.params), ("tags", tags)]:
            with self._catch_problems(f"the {kind} of {name}"):
                await self._log(own, kind, _to_pairs(values))
        with self._catch_problems(f"the artifacts of {name}"):
            await self._copy_files(repository, files, f"{own}/artifacts")
        as_json = self._mlflow.utils.proto_json_utils.message_to_json
        if datasets := [json.loads(as_json(dataset.to_proto())) for dataset in getattr(run.inputs, "dataset_inputs", [])]:
            await self._request("runs/log-inputs", run_id=own, datasets=datasets)
        outputs = getattr(getattr(run, "outputs", None), "model_outputs", [])
        if models := [
            {"model_id": self._ids[output.model_id], "step": output.step} for output in outputs if output.model_id in self._ids
        ]:
            await self._request("runs/outputs", run_id=own, models=models)
        self._report["runs"] += 1
        if len(self._report["problems"]) == problems:
            await self._log(own, "tags", _to_pairs({COPIED: state}))

    async def _list_files(self, uri: str) -> tuple[Any, dict[str, int]]:
        """MLflow's reader of the artifacts at a URI, and the path and size of each."""
        address = urlparse(uri)
        path = Path(unquote(address.path))
        is_local = address.scheme in ("", "file")
        tail = path.parts[-4 if path.parent.name.startswith("m-") else -3 :]
        moved = [place for root in self._roots if (place := root.joinpath(*tail)).is_dir()]
        if moved and (address.scheme == "mlflow-artifacts" or (is_local and not path.exists())):
            uri = moved[0].as_uri()
        elif address.scheme == "mlflow-artifacts":
            if self._roots:
                # The server makes no folder for a run without artifacts.
                return self._without_files(self._roots[-1])
            uri = self._uri.rstrip("/") + ARTIFACTS + address.path
        elif is_local and not path.exists():
            roots = [root for root in self._roots if (root / tail[0]).is_dir()]
            return self._without_files(roots[0] if roots else Path(*path.parts[: -len(tail)]))
        repository = importlib.import_module("mlflow.store.artifact.artifact_repository_registry").get_artifact_repository(uri)
        files: dict[str, int] = {}
        folders = [None]
        while folders:
            for entry in await self._read(repository.list_artifacts, folders.pop()):
                if entry.is_dir:
                    folders.append(entry.path)
                else:
                    files[entry.path] = entry.file_size
        return repository, files

    def _without_files(self, root: Path) -> tuple[Any, dict[str, int]]:
        if not root.exists() and root not in self._absent:
            self._absent.add(root)
            self._report_problem(f"there is no folder {root}; if runs have artifacts, put them there and import again")
        return None, {}

    async def _copy_files(self, repository: Any, files: Mapping[str, int], target: str) -> None:
        self._incomplete.add(target)
        for path in files:
            with tempfile.TemporaryDirectory() as folder:
                local = getattr(repository, "artifact_dir", None)
                file = Path(local, path) if local else Path(await self._read(repository.download_artifacts, path, folder))
                await self._link.send("PUT", f"{ARTIFACTS}/{target}/{quote(path)}", content=file, held=60)
            self._report["files"] += 1
        self._incomplete.remove(target)

    async def _copy_registry(self, is_whole: bool) -> None:
        there = {model["name"]: model for model in await self._search("registered-models", "registered_models", "GET")}
        present = await self._search("model-versions", "model_versions", "GET")
        known = {_parse_tags(version).get(ORIGIN): version for version in present}
        foreign = {version["name"] for version in present} - {
            version["name"] for version in present if ORIGIN in _parse_tags(version)
        }
        versions = sorted(await self._read_all(self._source.search_model_versions), key=lambda version: int(version.version))
        for model in await self._read_all(self._source.search_registered_models):
            own = [version for version in versions if version.name == model.name and (is_whole or version.run_id in self._ids)]
            with self._catch_problems(f"model {model.name}"):
                if own and model.name in foreign:
                    raise FileExistsError("a model here has this name, and would get another `latest`; rename one and import again")
                if model.name not in there and (own or is_whole):
                    await self._request(
                        "registered-models/create", name=model.name, description=model.description, tags=_to_pairs(model.tags)
                    )
                taken = [entry["alias"] for entry in there.get(model.name, {}).get("aliases", [])]
                for version in own:
                    self._bar.show(f"model {model.name}:{version.version}")
                    with self._catch_problems(f"model {model.name}:{version.version}"):
                        origin = f"{model.name}:{version.version} of {version.creation_timestamp}"
                        number = (known.get(origin) or await self._copy_version(version, origin))["version"]
                        for alias, meant in model.aliases.items():
                            # An alias that was moved here since the last import stays.
                            if str(meant) == str(version.version) and (alias not in taken or origin not in known):
                                await self._request("registered-models/alias", name=model.name, alias=alias, version=number)

    async def _copy_version(self, version: Any, origin: str) -> Any:
        name = version.name
        loose = None
        uri = await self._read(self._source.get_model_version_download_uri, name, version.version)
        found = re.search(rf"^(?:runs|models):/({ITEM_ID})(/.*|$)|/({ITEM_ID})/artifacts(/.*|$)", uri)
        if found and (item := self._ids.get(found[1] or found[3])):
            if f"{item}/artifacts" in self._incomplete:
                raise OSError("some of its files could not be copied, and a version never changes")
            source = f"{'models' if item.startswith('m-') else 'runs'}:/{item}{found[2] or found[4] or ''}"
        else:
            if found and uri.startswith("runs:"):
                uri = (await self._read(self._source.get_run, found[1])).info.artifact_uri + found[2]
            loose = f"imported/{hashlib.sha256(origin.encode()).hexdigest()}"
            await self._copy_files(*await self._list_files(uri), loose)
            source = f"mlflow-artifacts:/{loose}"
        tags = _to_pairs({**version.tags, ORIGIN: origin})
        fields = dict(name=name, source=source, run_id=self._ids.get(version.run_id), description=version.description, tags=tags)
        # Programs name versions by number, so the numbers of deleted ones are used up.
        while True:
            copy = (await self._request("model-versions/create", **fields))["model_version"]
            if int(copy["version"]) >= int(version.version):
                break
            await self._request("model-versions/delete", "DELETE", name=name, version=copy["version"])
        if loose:
            await self._link.send("DELETE", f"{ARTIFACTS}/{loose}", body={})
        if copy["version"] != str(version.version):
            self._report_problem(
                f"version {version.version} of model {name} has the number {copy['version']} here, as its own was taken"
            )
        if copy.get("status_message"):
            self._report_problem(f"model {name}:{copy['version']} has no files, as none are at {uri}")
        if version.current_stage not in (None, "None"):
            await self._request("model-versions/transition-stage", name=name, version=copy["version"], stage=version.current_stage)
        self._report["model_versions"] += 1
        return copy
