"""mypy checks that both clients have the types that their users expect. Nothing runs this."""

from typing_extensions import assert_type

import tidegate
from tidegate.types import RunState, RunStatus


def blocking(client: tidegate.Client) -> None:
    run = client.submit("true", gpus=1)
    assert_type(run, tidegate.Run)
    assert_type(run.wait(timeout=1), RunStatus)
    assert_type(next(run.follow()), str)
    assert_type(client.runs()[0]["state"], RunState)
    client.submit("true", gpu=1)  # type: ignore[call-arg]


async def awaiting(client: tidegate.AsyncClient) -> None:
    run = await client.submit("true")
    assert_type(run, tidegate.AsyncRun)
    assert_type(await run.wait(), RunStatus)
    assert_type(await anext(run.follow()), str)
