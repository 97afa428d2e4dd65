"""Writes the square of a setting, and the array task that has computed it."""

import os
from pathlib import Path
from typing import Any

import hydra


@hydra.main(version_base=None)
def main(settings: Any) -> None:
    Path(f"square-{settings.number}").write_text(f"{os.environ['SLURM_ARRAY_TASK_ID']}: {settings.number**2}\n")


if __name__ == "__main__":
    main()
