"""Lets `mlflow.start_run` ignore the MLFLOW_RUN_ID that Tidegate has set.

With that variable, `start_run` fails in a script that has an experiment or a store of its own. Without it, scripts fail that read
it. So it is set, and `start_run` alone does not see it: it creates a run, and the node makes the first one the job's own.

Every Python of a run executes this file when it starts, even Python 2. It imports nothing that is not loaded already.
"""

import os
import sys


class MlflowWatcher:
    """Finds no module, but notices when MLflow is imported."""

    def find_spec(self, name, path=None, target=None):
        if name != "mlflow.tracking.fluent":
            return
        variable = getattr(sys.modules.get("mlflow.environment_variables"), "MLFLOW_RUN_ID", None)
        if variable is None:
            # Releases before 2.5 read the environment themselves.
            forget_run_id()
            return
        usual = variable.get

        def get():
            if sys._getframe(1).f_globals.get("__name__") == name:
                forget_run_id()
            return usual()

        variable.get = get


def forget_run_id():
    # `start_run` removes the variable too. A value that the script sets afterwards is its own, and counts.
    if os.environ.pop("TIDEGATE_MLFLOW_RUN_ID", "") == os.environ.get("MLFLOW_RUN_ID"):
        del os.environ["MLFLOW_RUN_ID"]


def step_aside():
    """Leaves `sys.path` as it would be without this folder, and executes the module that this one hides."""
    here = os.path.dirname(os.path.abspath(__file__))
    entries = os.environ.get("PYTHONPATH", "").split(":")
    # `/.` says that the variable was empty. `PYTHONPATH=$PYTHONPATH:src` would have had an empty entry: the current folder.
    instead = [os.getcwd()] if len(entries) > 1 and here + "/." in entries else []
    sys.path[:] = [kept for entry in sys.path for kept in (instead if entry == here else [entry])]
    own = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if getattr(error, "name", __name__) != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, own)


if hasattr(sys, "implementation"):
    sys.meta_path.insert(0, MlflowWatcher())
step_aside()
