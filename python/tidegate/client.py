"""The clients. A method of `Calls` is one of both."""

import io
import os
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, NoReturn

from typing_extensions import Self, Unpack

from ._display import Table
from ._link import Link, segment
from ._modes import Awaiting, Blocking, HasCalls, Mode, call
from ._submit import JobSource, SubmitOptions, command_line
from .run import Run
from .types import NodeView, PoolView, Preview, RunState, RunSummary, StatusView, UserView

Folder = str | os.PathLike[str] | None


class Calls(HasCalls[Mode]):
    #: The URLs and tokens of the servers that `up` has started.
    _started: ClassVar[list[tuple[str, str]]] = []

    def __init__(
        self,
        server: str | None = None,
        *,
        token: str | None = None,
        context: str | None = None,
        workspace: str | None = None,
        retry_for: float = 60,
    ) -> None:
        """Uses the server of `tidegate.up()` if there is one, otherwise the cluster that commands use.

        The arguments are the global options of the commands, with the same environment variables. A request is repeated for
        `retry_for` seconds while no controller answers.
        """
        if not server and not context and self._started:
            server, token = self._started[-1][0], token or self._started[-1][1]
            workspace = workspace or "default"
        self._link = Link(self._mode, server, token, context, workspace, retry_for)

    def __repr__(self) -> str:
        return f"<tidegate.{type(self).__name__} {','.join(self._link.servers) or 'not used yet'}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a client is not pickled, since it holds a token; pass a run's name, and make a client in the other process"
        )

    def run(self, name: str) -> Run[Mode]:
        """The handle of a run that any process has submitted. It sends no request."""
        return Run(self._mode, self._link, name)

    @call
    async def submit(
        self, job: JobSource, *, folder: Folder = None, progress: bool | None = None, **options: Unpack[SubmitOptions]
    ) -> Run[Mode]:
        """Uploads the local files of a job, and queues it, as `tidegate submit` does in `folder`.

        A command runs in a copy of that folder. The same job under the same `name` is accepted once.
        """
        arguments, stdin = command_line(job, options)
        try:
            answer = await self._link.program(["submit", *arguments], stdin=stdin, folder=folder, progress=progress)
        except KeyboardInterrupt:
            raise KeyboardInterrupt("the run may have been submitted; `client.runs()` lists it then") from None
        return self.run(answer["name"])

    @call
    async def dry_run(self, job: JobSource, *, folder: Folder = None, **options: Unpack[SubmitOptions]) -> Preview:
        """Where and when the run would start, and its price."""
        arguments, stdin = command_line(job, options)
        return await self._link.program(["submit", "--dry-run", *arguments], stdin=stdin, folder=folder)

    @call
    async def upload(self, files: Mapping[str, bytes | Path]) -> str:
        """Stores a folder with these files, folders or contents. Returns its address, for the `code` or an input of jobs."""
        with tempfile.NamedTemporaryFile() as file:
            with tarfile.open(file.name, "w", dereference=True) as archive:
                for name, content in files.items():
                    if isinstance(content, bytes):
                        entry = tarfile.TarInfo(name)
                        entry.size = len(content)
                        archive.addfile(entry, io.BytesIO(content))
                    else:
                        archive.add(content, name)
            return (await self._link.ask("POST", "/folders", content=Path(file.name), held=60))["path"]

    @call
    async def runs(
        self,
        state: RunState | Sequence[RunState] | None = None,
        *,
        experiment: str | None = None,
        pool: str | None = None,
        since: str | None = None,
        text: str | None = None,
        tag: str | None = None,
        owner: str | None = None,
        mine: bool | None = None,
        limit: int | None = 100,
    ) -> Table[RunSummary]:
        """Runs, newest first, with the filters of `tidegate run list`. `limit=None` gets all."""
        states = state if state is None or isinstance(state, str) else ",".join(state)
        query = dict(state=states, experiment=experiment, pool=pool, since=since, text=text, tag=tag, owner=owner, mine=mine)
        return await self._link.table("/runs", "name state pool experiment submitted_at result", query, limit)

    @call
    async def pools(self) -> Table[PoolView]:
        """The pools, with their nodes and queues."""
        return await self._link.table("/pools", "name size tier nodes max_instances queued_elements")

    @call
    async def put_pool(self, /, name: str, **keys: object) -> PoolView:
        """Creates or changes a pool. The keys are those of a pool file."""
        return await self._link.ask("PUT", f"/pools/{segment(name)}", body={"name": name, "type": "amlcompute", **keys})

    @call
    async def nodes(self, pool: str | None = None, *, limit: int | None = 1000) -> Table[NodeView]:
        """The nodes of all pools, or of one."""
        return await self._link.table("/nodes", "name pool state free_vcpu free_gpus runs", {"pool": pool}, limit)

    @call
    async def status(self) -> StatusView:
        """The state of the server."""
        return await self._link.ask("GET", "/status")

    @call
    async def whoami(self) -> UserView:
        """The user of the token, with its roles."""
        return await self._link.ask("GET", "/whoami")

    @call
    async def request(self, method: str, path: str, /, body: object = None, **query: object) -> Any:
        """Any route of the REST API, below `/api/v1`, with fail-over and an idempotency key. Returns the JSON of the answer."""
        return await self._link.ask(method.upper(), path, query, body)

    @call
    async def command(self, *arguments: str, folder: Folder = None) -> Any:
        """Any command of the program against this cluster, such as `command("apply", "pools/")`. Returns its JSON."""
        return await self._link.program(arguments, folder=folder)

    @call
    async def variables(self) -> dict[str, str]:
        """The environment variables with which commands and clients of another process use this cluster, token included."""
        return await self._link.variables()

    @call
    async def close(self) -> None:
        """Closes the connections. Runs go on."""
        await self._link.close()


class Client(Calls[Blocking]):
    """The client whose calls block. Threads and forked processes may share it."""

    _mode = Blocking()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient(Calls[Awaiting]):
    """The client for asyncio, with the calls of `Client`."""

    _mode = Awaiting()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
