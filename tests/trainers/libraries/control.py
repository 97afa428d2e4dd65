"""Lets a training tell the test how far it is, by files in the directory of its attempt below `$CONTROL`."""

import json
import os
import time
from pathlib import Path
from typing import NoReturn

CONTROL = Path(os.environ["CONTROL"]) / os.environ["TIDEGATE_ATTEMPT"]
CHECKPOINTS = Path(os.environ["TIDEGATE_CHECKPOINT_DIR"])
RANK = int(os.environ.get("RANK", "0"))
PLAN: dict[str, int] = json.loads((CONTROL / "plan").read_text())


def report(event: str, value: object) -> None:
    draft = CONTROL / f".{RANK}"
    draft.write_text(json.dumps(value))
    draft.replace(CONTROL / f"{event}.{RANK}")


def pause() -> None:
    """Names the node, and waits until the test takes it away or lets the training go on."""
    report("paused", os.environ["TIDEGATE_NODE"])
    while not (CONTROL / "go").exists():
        time.sleep(0.1)


def hang() -> NoReturn:
    report("half-saved", True)
    while True:
        time.sleep(1)


def write_result(result: object) -> None:
    Path("outputs/result.json").write_text(json.dumps(result))
