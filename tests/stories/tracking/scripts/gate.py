"""Lets a script and its test wait for each other."""

import os
import time
from pathlib import Path

FOLDER = Path(os.environ["GATE"])


def notify(point):
    (FOLDER / f"{os.environ['TIDEGATE_RUN']}.{point}").touch()


def begin():
    """The first attempt stops here until the test lets it go on."""
    notify("begun")
    while os.environ["TIDEGATE_ATTEMPT"] == "1" and not (FOLDER / "go").exists():
        time.sleep(0.05)
