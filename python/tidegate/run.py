"""The handle of a run."""

import asyncio
import html
import os
import re
import sys
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Any, Literal, NoReturn

from typing_extensions import Unpack

from ._display import ProgressBar, Table
from ._lending import Wait, lender
from ._link import Link, segment
from ._modes import Awaiting, HasCalls, Mode, call, stream
from ._program import log
from .errors import Refused, RunFailed, Unreachable, WaitTimeout
from .types import (
    ElementView,
    Explanation,
    KeepAnswer,
    OutputView,
    RunChange,
    RunDetails,
    RunState,
    RunStatus,
    SaveView,
    Touched,
    TrialView,
)

LogStream = Literal["stdout", "stderr", "both"]

#: Seconds for which the server holds a wait. They are few, so that a server that hangs is noticed.
LONG_POLL = 15
ENDED = ("Completed", "Failed", "Canceled")


class Run(HasCalls[Mode]):
    """A run of the cluster. It holds only the name: any process gets the same run by `client.run(name)`.

    `element` is an index of an array, or the rank of an instance. `attempt` counts from 1; the default is the latest.
    Without `element`, `logs`, `follow` and `watch` show a single element of an array, and warn of that.
    """

    def __init__(self, mode: Mode, link: Link, name: str) -> None:
        self._mode: Mode = mode
        self._link = link
        self._path = f"/runs/{segment(name)}"
        self.name = name

    def __repr__(self) -> str:
        return f"<tidegate.Run {self.name}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"a run is not pickled, since it holds a token; pass its name, and use `client.run({self.name!r})` there")

    def _repr_html_(self) -> str:
        return f"run <code>{html.escape(self.name)}</code>"

    async def _request(self, method: str, route: str = "", body: object = None, **query: object) -> Any:
        return await self._link.request_json(method, self._path + route, query, body)

    @call
    async def status(self) -> RunStatus:
        """The state of the run now, and how many elements are in each."""
        return await self._request("GET", "/wait", timeout_s=0)

    @call
    async def details(self, element: int | None = None) -> RunDetails:
        """Everything about the run, with its job and the attempts of one element."""
        return await self._request("GET", element=element)

    @call
    async def explain(self) -> Explanation:
        """Why the run waits, and what would start it."""
        return await self._request("GET", "/explain")

    @call
    async def elements(self, state: RunState | None = None, limit: int | None = 1000) -> Table[ElementView]:
        """The elements of an array."""
        return await self._link.table(self._path + "/elements", "element state node result", {"state": state}, limit)

    @call
    async def wait(self, timeout: float | None = None, *, check: bool = True, progress: bool | None = None) -> RunStatus:
        """Waits until the run has ended. With `check`, raises `RunFailed` unless it has completed."""
        return await self._wait(timeout, check, progress)

    async def _wait(self, timeout: float | None, check: bool, progress: bool | None) -> RunStatus:
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        reported: set[str] = set()
        with self._going_on(is_endless=timeout is None), ProgressBar(progress) as bar:
            while True:
                left = max(deadline - time.monotonic(), 0)
                held = int(min(left, 1 if bar.is_shown else LONG_POLL))
                try:
                    status: RunStatus = await self._link.request_json(
                        "GET", self._path + "/wait", {"timeout_s": held}, held=held, retry_for=left
                    )
                except Unreachable as error:
                    if time.monotonic() < deadline or self._link.ended:
                        raise
                    raise WaitTimeout(f"after {timeout} s, the state of run {self.name} is not known: {error}") from error
                # A changed number, such as that of free bytes, does not make a note new.
                wordings = {note: re.sub(r"\d", "", note) for note in status.get("notes", [])}
                for note, wording in wordings.items():
                    if wording not in reported:
                        log.warning("run %s: %s", self.name, note)
                reported.update(wordings.values())
                if status["state"] in ENDED:
                    break
                if left == 0:
                    raise WaitTimeout(f"after {timeout} s, {(await self._describe_progress(status))[0]}; {self._advice()}")
                if bar.is_shown:
                    bar.show(*await self._describe_progress(status))
                if held == 0:
                    await self._mode.sleep(min(left, 0.1))
        if check and status["state"] != "Completed":
            raise RunFailed(await self._describe_failure(status), status)
        return status

    async def _describe_progress(self, status: RunStatus) -> tuple[str, float | None]:
        text = f"run {self.name} is {status['state']}"
        elements = status["elements"]
        ended = elements["completed"] + elements["failed"] + elements["canceled"]
        if status["state"] == "Queued":
            text += "".join(f": {reason['text']}" for reason in (await self._request("GET", "/explain"))["reasons"][:1])
        if status["count"] > 1:
            return f"{text}; {ended} of {status['count']} have ended, {elements['failed']} failed", ended / status["count"]
        progress = (await self._request("GET")).get("progress") or {}
        return (f"{text}: {progress['message']}" if progress.get("message") else text), progress.get("done")

    async def _describe_failure(self, status: RunStatus) -> str:
        text = f"run {self.name}: {status['state']}"
        element = None
        if status["state"] == "Canceled" and self.name in lender.deadlocks:
            return f"{text}: {lender.deadlocks[self.name]}"
        if status.get("result"):
            text += f" ({status['result']})"
        try:
            if status.get("is_pipeline"):
                failed_steps = list((await self._fetch_steps("Failed")).values())[:3]
                return "\n".join(
                    [
                        text,
                        *[await step._describe_failure(await step._request("GET", "/wait", timeout_s=0)) for step in failed_steps],
                    ]
                )
            if status["count"] > 1 and (failed := (await self._request("GET", "/elements", state="Failed", limit=1))["items"]):
                element = failed[0]["element"]
                text += f"\n{status['elements']['failed']} of {status['count']} have failed, such as element {element}"
                if failed[0].get("result"):
                    text += f" ({failed[0]['result']})"
            _, last = await self._link.send("GET", self._path + "/logs", {"stream": "stderr", "tail": 20, "element": element})
        except (Refused, Unreachable) as error:
            return f"{text}\nits log cannot be read: {error}"
        return f"{text}\n{last[-4000:].decode(errors='replace')}".rstrip()

    def _advice(self) -> str:
        return f"it goes on: `client.run({self.name!r}).wait()` waits again, and `.cancel()` stops it"

    def _describe_wait(self, is_endless: bool) -> Wait:
        return Wait(self.name, is_endless)

    @contextmanager
    def _going_on(self, is_endless: bool = True) -> Iterator[None]:
        try:
            with lender.waiting(self._describe_wait(is_endless)):
                yield
        except KeyboardInterrupt:
            raise KeyboardInterrupt(f"the wait for run {self.name} has ended; {self._advice()}") from None
        except asyncio.CancelledError as error:
            # Ctrl-C in `asyncio.run` comes as this. A note shows only in a traceback, so other cancellations stay quiet.
            if sys.version_info >= (3, 11):
                error.add_note(f"the wait for run {self.name} has ended; {self._advice()}")
            raise

    async def _logs_by_step(self, element: int | None) -> bool:
        """Whether this is a pipeline, which has no log of its own. Warns if the log is that of one element of many."""
        status = {} if element is not None else await self._request("GET", "/wait", timeout_s=0)
        if (count := status.get("count", 1)) > 1:
            log.warning("run %s has %d elements, and this is the output of one; `element=` selects it", self.name, count)
        return status.get("is_pipeline", False)

    @call
    async def logs(
        self, stream: LogStream = "both", *, tail: int | None = None, element: int | None = None, attempt: int | None = None
    ) -> str:
        """What the run has printed so far, or its last `tail` lines. With `both`, stderr comes after stdout."""
        query = {"stream": stream, "tail": tail, "element": element, "attempt": attempt}
        if await self._logs_by_step(element):
            steps = await self._fetch_steps("Running", *ENDED)
            texts = {name: (await self._link.send("GET", step._path + "/logs", query))[1] for name, step in steps.items()}
            return "".join(f"{name}: {line}\n" for name in texts for line in texts[name].decode(errors="replace").splitlines())
        return (await self._link.send("GET", self._path + "/logs", query))[1].decode(errors="replace")

    @stream
    async def follow(
        self, stream: LogStream = "both", *, tail: int | None = None, element: int | None = None
    ) -> AsyncGenerator[str, None]:
        """Pieces of what the run prints in all its attempts, until it ends. None is lost or repeated if a controller fails."""
        async with aclosing(self._follow(stream, tail, element)) as chunks:
            async for _, text in chunks:
                yield text

    async def _follow(self, stream: LogStream, tail: int | None, element: int | None) -> AsyncGenerator[tuple[str, str], None]:
        query = {"follow": True, "all_attempts": tail is None, "stream": stream, "tail": tail, "element": element}
        with self._going_on():
            if await self._logs_by_step(element):
                async with aclosing(self._follow_steps(stream, tail)) as chunks:
                    async for chunk in chunks:
                        yield chunk
                return
            async with aclosing(self._link.events(self._path + "/logs", query)) as events:
                async for kind, data in events:
                    if kind == "problem":
                        raise Refused(data["detail"], data)
                    if kind in ("stdout", "stderr"):
                        yield kind, data["text"]

    async def _follow_steps(self, stream: LogStream, tail: int | None) -> AsyncGenerator[tuple[str, str], None]:
        """One step after the other, each below its name."""
        seen = list[str]()
        has_ended = False
        while not has_ended:
            has_ended = (await self._request("GET", "/wait", timeout_s=1))["state"] in ENDED
            for name, step in (await self._fetch_steps("Running", *ENDED)).items():
                if name not in seen:
                    seen.append(name)
                    yield "stdout", f"step {name}:\n"
                    async with aclosing(step._follow(stream, tail, None)) as chunks:
                        async for chunk in chunks:
                            yield chunk

    @call
    async def watch(self, *, element: int | None = None, check: bool = True) -> RunStatus:
        """Prints the output of the run as it comes, and then ends as `wait` does."""
        with self._going_on(), ProgressBar() as bar:
            # A run that is queued prints nothing, so say why it waits.
            while bar.is_shown:
                status = await self._request("GET", "/wait", until="changed", state="Queued", timeout_s=1)
                if status["state"] != "Queued":
                    break
                bar.show(*await self._describe_progress(status))
        async with aclosing(self._follow("both", None, element)) as chunks:
            async for kind, text in chunks:
                print(text, end="", file=sys.stdout if kind == "stdout" else sys.stderr, flush=True)
        return await self._wait(None, check, None)

    @call
    async def outputs(self, *, element: int | None = None, attempt: int | None = None) -> Table[OutputView]:
        """The outputs of the run. `default` has the files of its folder, such as `outputs/`."""
        return await self._link.table(self._path + "/outputs", "name files bytes", {"element": element, "attempt": attempt})

    @call
    async def read(self, path: str, *, output: str = "default", element: int | None = None, attempt: int | None = None) -> bytes:
        """The content of a file of an output, such as `outputs/model.txt`."""
        file = "/".join(map(segment, [output, *Path(path).parts]))
        query = {"element": element, "attempt": attempt}
        try:
            response, content = await self._link.send("GET", f"{self._path}/outputs/{file}", query)
        except Refused as error:
            if error.status != 404:
                raise
            state = (await self._request("GET", "/wait", timeout_s=0))["state"]
            advice = "paths start at the output, as in `outputs/model.txt`" if state in ENDED else "`wait()` for its outputs"
            raise Refused(f"{error}; the run is {state}: {advice}", error.problem) from None
        if response.headers.get("Content-Type") == "application/json":
            raise IsADirectoryError(f"{path} is a directory of run {self.name}; `download` gets directories")
        return content

    @call
    async def steps(self) -> dict[str, "Run[Mode]"]:
        """The runs of a pipeline's steps that have begun, by the names of the steps."""
        return await self._fetch_steps()

    async def _fetch_steps(self, *states: str) -> dict[str, "Run[Mode]"]:
        started = [
            row for row in await self._link.table(self._path + "/tree", "") if row["depth"] == 1 and {"step", "name"} <= set(row)
        ]
        return {
            row["step"]: Run(self._mode, self._link, row["name"]) for row in started if not states or row.get("state") in states
        }

    @call
    async def trials(
        self, *, order: Literal["best", "number", "newest"] = "best", state: str | None = None, limit: int | None = None
    ) -> Table[TrialView]:
        """The trials of a sweep that have begun. The `value` of one is its score: by default the best that it has logged."""
        return await self._link.table(
            self._path + "/trials", "name state value step values", {"order": order, "state": state}, limit
        )

    @call
    async def best(self) -> TrialView:
        """The best trial of a sweep so far. Once the sweep has completed, `download()` gets the outputs of that trial."""
        sweep = await self._request("GET", "/trials", limit=1)
        if "best" not in sweep:
            why = sweep.get("notes", [f"it is {sweep['state']}" if "metric" in sweep else "it has no `objective`"])
            raise Refused(f"no trial of sweep {self.name} has a value: {'; '.join(why)}")
        best: TrialView = sweep["best"]
        return best

    @call
    async def result(self, output: str = "result", *, timeout: float | None = None) -> Any:
        """Waits, and loads what the function of a step has returned; of a pipeline, the output that is such a result.

        It is a pickle, so load only results of people that you trust.
        """
        from .functions.outcomes import load_result

        await self._wait(timeout, True, None)
        try:
            return load_result((await self._link.send("GET", f"{self._path}/outputs/{segment(output)}/result"))[1], self.name)
        except Refused as error:
            if error.status != 404:
                raise
            raise Refused(
                f"{error}; `outputs()` lists the outputs, and `download()` gets those that are files", error.problem
            ) from None

    @call
    async def download(
        self,
        folder: str | os.PathLike[str] | None = None,
        *,
        output: str | None = None,
        element: int | None = None,
        attempt: int | None = None,
        progress: bool | None = None,
        save: int | None = None,
    ) -> Path:
        """Writes all outputs, one output or one save to a folder, as `tidegate run download` does. Returns the folder."""
        target = Path(self.name if folder is None else folder).absolute()
        given = {"path": target, "output-name": output, "element": element, "attempt": attempt, "save": save}
        options = [f"--{key}={value}" for key, value in given.items() if value is not None] + ([] if output or save else ["--all"])
        await self._link.program(["run", "download", *options, "--", self.name], progress=progress)
        return target

    @call
    async def saves(self, element: int | None = None) -> list[SaveView]:
        """The kept saves of the checkpoint directory, the newest first."""
        saves: list[SaveView] = (await self._request("GET", "/saves", element=element))["items"]
        return saves

    @call
    async def cancel(self, element: int | None = None) -> Touched:
        """Cancels the run, or one element. It has ended when `wait` returns."""
        return await self._request("POST", "/cancel", element=element)

    @call
    async def retry(self, element: int | None = None, *, checkpoint: str | int | None = None) -> Touched:
        """Queues again what has failed or was cancelled. `checkpoint` is "latest", "previous", "none" or a save's number."""
        return await self._request("POST", "/retry", element=element, checkpoint=checkpoint)

    @call
    async def hold(self) -> None:
        """Keeps the run from starting."""
        await self._request("POST", "/hold")

    @call
    async def release(self) -> None:
        """Lets a held run start."""
        await self._request("POST", "/release")

    @call
    async def set(self, **changes: Unpack[RunChange]) -> None:
        """Changes settings of a run that has not ended. Times are in seconds."""
        await self._request("POST", "/set", changes)

    @call
    async def keep(self, until: str | None = None) -> KeepAnswer:
        """Keeps the run for longer than others, as `tidegate run keep` does."""
        return await self._request("POST", "/keep", {"until": until})

    @call
    async def delete(self) -> None:
        """Deletes an ended run with its logs and outputs."""
        await self._request("DELETE")


AsyncRun = Run[Awaiting]
