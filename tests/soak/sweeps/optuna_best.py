"""Prints, for each seed, the best value that Optuna's default sampler finds of a public test function."""

import json
import math
import sys
from collections.abc import Sequence

import optuna

HARTMANN = [
    (1.0, [10, 3, 17, 3.5, 1.7, 8], [1312, 1696, 5569, 124, 8283, 5886]),
    (1.2, [0.05, 10, 17, 0.1, 8, 14], [2329, 4135, 8307, 3736, 1004, 9991]),
    (3.0, [3, 3.5, 1.7, 10, 17, 8], [2348, 1451, 3522, 2883, 3047, 6650]),
    (3.2, [17, 8, 0.05, 10, 0.1, 14], [4047, 8828, 8732, 5743, 1091, 381]),
]


def branin(x: Sequence[float]) -> float:
    square = (x[1] - 5.1 / (4 * math.pi**2) * x[0] ** 2 + 5 / math.pi * x[0] - 6) ** 2
    return square + 10 * (1 - 1 / (8 * math.pi)) * math.cos(x[0]) + 10


def hartmann(x: Sequence[float]) -> float:
    return -sum(c * math.exp(-sum(a[i] * (x[i] - p[i] / 1e4) ** 2 for i in range(6))) for c, a, p in HARTMANN)


def rosenbrock(x: Sequence[float]) -> float:
    return sum(100 * (x[i + 1] - x[i] ** 2) ** 2 + (1 - x[i]) ** 2 for i in range(len(x) - 1))


def best(name: str, bounds: list[list[float]], trials: int, seed: int) -> float:
    function = {"branin": branin, "hartmann": hartmann, "rosenbrock": rosenbrock}[name]
    default = type(optuna.create_study().sampler)
    study = optuna.create_study(sampler=default(seed=seed))
    study.optimize(lambda trial: function([trial.suggest_float(f"x{i}", *ends) for i, ends in enumerate(bounds)]), trials)
    return study.best_value


if __name__ == "__main__":
    optuna.logging.set_verbosity(optuna.logging.ERROR)
    name, bounds, trials, seeds = json.loads(sys.argv[1])
    print(json.dumps([best(name, bounds, trials, seed) for seed in range(seeds)]))
