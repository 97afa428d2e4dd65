"""The calls about data assets and datastores."""

import os
from typing import Literal

from ._display import Table
from ._link import segment
from ._modes import Mode, call
from .tracking import TrackingCalls, _format_options
from .types import AssetView, DataCopied, DataEntry, DataLineage

Place = str | os.PathLike[str]


class DataCalls(TrackingCalls[Mode]):
    @call
    async def data_assets(self) -> Table[AssetView]:
        """All versions of the data assets."""
        return await self._link.table("/data", "name version latest added_at author")

    @call
    async def register_data(
        self,
        name: str,
        path: Place,
        *,
        type: Literal["uri_file", "uri_folder", "mltable"] | None = None,
        description: str | None = None,
        progress: bool | None = None,
    ) -> AssetView:
        """Adds a version from a local file or folder, or from an address as inputs have it."""
        arguments = ["data", "register", *_format_options({"type": type, "description": description}), "--", name, os.fspath(path)]
        return await self._link.program(arguments, progress=progress, has_keywords=True)

    @call
    async def data_lineage(self, name: str, version: str | int = "latest") -> DataLineage:
        """The run that made a version, and the newest runs that used it."""
        return await self._link.request_json("GET", f"/data/{segment(name)}/versions/{segment(str(version))}/runs")

    @call
    async def datastores(self) -> Table[AssetView]:
        """The datastores, with their definitions."""
        return await self._link.table("/datastores", "name added_at")

    @call
    async def put_datastore(self, /, name: str, **keys: object) -> AssetView:
        """Adds or changes a datastore. The keys are those of its file, and each credential is `${{secrets.NAME}}`."""
        return await self._link.request_json("PUT", f"/datastores/{segment(name)}", body={"definition": keys})

    @call
    async def list_data(self, path: str, *, recursive: bool = False) -> list[DataEntry]:
        """All files and folders at an address, or at `DATASTORE/PATH`."""
        options = ["--limit=1000000000", *(["--recursive"] if recursive else [])]
        return (await self._link.program(["data", "ls", *options, "--", path]))["items"]

    @call
    async def copy_data(self, source: Place, target: Place, *, progress: bool | None = None) -> DataCopied:
        """Copies a file, or the content of a folder, into a datastore or out of one."""
        return await self._link.program(["data", "cp", "--", os.fspath(source), os.fspath(target)], progress=progress)
