"""Makes an environment with py-rattler from the channel in the folder that is the argument, unless it exists, and runs `greet` there."""

import asyncio
import os
import sys
from pathlib import Path

import rattler

folder = Path(sys.argv[1])
prefix = folder / "rattler"


async def make() -> None:
    records = await rattler.solve([(folder / "channel").as_uri()], ["greeter"])
    await rattler.install(records, prefix, cache_dir=folder / "rattler-cache", show_progress=False)


if not prefix.exists():
    asyncio.run(make())
os.execv(prefix / "bin/greet", ["greet"])
