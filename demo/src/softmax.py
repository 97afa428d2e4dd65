"""Softmax regression, with Python's standard library alone."""

import math
from dataclasses import dataclass


@dataclass
class Model:
    scales: list[list[float]]
    weights: list[list[float]]
    epochs: int = 0

    def features(self, row: list[float]) -> list[float]:
        return [1.0, *((x - mean) / spread for x, (mean, spread) in zip(row, self.scales, strict=True))]

    def probabilities(self, row: list[float]) -> list[float]:
        odds = [math.exp(sum(w * x for w, x in zip(weights, self.features(row), strict=True))) for weights in self.weights]
        return [odd / sum(odds) for odd in odds]

    def learn(self, row: list[float], label: int, rate: float) -> None:
        for at, probability in enumerate(self.probabilities(row)):
            step = rate * (probability - (at == label))
            self.weights[at] = [w - step * x for w, x in zip(self.weights[at], self.features(row), strict=True)]
