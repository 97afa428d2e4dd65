"""One trial of an AutoML job: tunes a learner, logs its scores, and saves its best model."""

from __future__ import annotations

import argparse
import json
import logging
import os
import sys
from pathlib import Path

from tidegate_columns import TableError
from tidegate_mltable import read_table

TABLES = ("training_data", "validation_data", "test_data")
NO_PACKAGES = """AutoML cannot start with {python}: {error}.
To have nodes install what it needs, remove `environment` from the job.
Or install these in a virtual environment, and name it in the server's file under `[environments]` as `automl = {{ venv = "PATH" }}`:
pip install {packages}"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--learner", required=True)
    parser.add_argument("--seed", type=int, default=0)
    for name in ("model", *TABLES):
        parser.add_argument(f"--{name}", type=Path)
    given = parser.parse_args()
    settings = json.loads(os.environ["AUTOML_SETTINGS"])
    # MLflow would send usage data to an outside host for each trial.
    os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
    try:
        import tidegate_automl_search as search
        from tidegate_automl_task import Task, create_training_reader
    except ImportError as error:
        packages = " ".join(f"'{package}'" for package in settings["packages"])
        sys.exit(NO_PACKAGES.format(python=sys.executable, error=error, packages=packages))
    except OSError as error:
        sys.exit(f"AutoML cannot start: {error}. LightGBM needs OpenMP on the node: `apt-get install libgomp1`")
    for library in ("flaml", "mlflow"):
        logging.getLogger(library).setLevel(logging.ERROR)
    try:
        reader = create_training_reader(settings)
        tables = {name: read_table(getattr(given, name), reader) for name in TABLES if getattr(given, name)}
        search.run(Task(settings, tables, reader), given.learner, given.seed, given.model)
    except TableError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
