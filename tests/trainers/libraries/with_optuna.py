"""Searches a grid with Optuna, which commits to its SQLite file at every report."""

import itertools
import os
import time

import optuna
from control import CHECKPOINTS, PLAN, report, write_result


def list_completed(study: optuna.Study) -> list[tuple[int, float]]:
    return sorted((trial.params["x"], trial.value) for trial in study.get_trials(states=[optuna.trial.TrialState.COMPLETE]))


def objective(trial: optuna.Trial) -> float:
    x = trial.suggest_int("x", 0, 7)
    if len(list_completed(trial.study)) == PLAN.get("paused"):
        report("paused", os.environ["TIDEGATE_NODE"])
        for step in itertools.count():
            trial.report(x, step)
            time.sleep(0.02)
    return (x - 3) ** 2


sampler = optuna.samplers.GridSampler({"x": list(range(8))}, seed=0)
study = optuna.create_study(study_name="grid", storage=f"sqlite:///{CHECKPOINTS}/study.db", sampler=sampler, load_if_exists=True)
report("resumed", len(list_completed(study)))
study.optimize(objective)
write_result(list_completed(study))
