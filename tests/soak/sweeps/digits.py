"""Trains a small network on scikit-learn's digits, and reports its accuracy on held-out images after every fifth epoch."""

import subprocess
import sys
from importlib.metadata import distribution

import numpy as np

rate = float(sys.argv[1])
decay = float(sys.argv[2])
epochs = int(sys.argv[3])
# Importing scikit-learn would take as long as the training.
rows = np.loadtxt(str(distribution("scikit-learn").locate_file("sklearn/datasets/data/digits.csv.gz")), delimiter=",")
random = np.random.default_rng(0)
random.shuffle(rows)
images = rows[:, :64] / 16
labels = rows[:, 64].astype(int)
held_out = 450
first = random.normal(0, 0.1, (64, 128))
second = random.normal(0, 0.1, (128, 10))
for epoch in range(1, epochs + 1):
    for batch in np.array_split(held_out + random.permutation(len(rows) - held_out), 200):
        hidden = np.maximum(images[batch] @ first, 0)
        scores = hidden @ second
        error = np.exp(scores - scores.max(axis=1, keepdims=True))
        error /= error.sum(axis=1, keepdims=True)
        error[np.arange(len(batch)), labels[batch]] -= 1
        first -= rate * (images[batch].T @ (error @ second.T * (hidden > 0)) + decay * first)
        second -= rate * (hidden.T @ error + decay * second)
    if epoch % 5 == 0:
        guesses = (np.maximum(images[:held_out] @ first, 0) @ second).argmax(axis=1)
        accuracy = (guesses == labels[:held_out]).mean()
        subprocess.run(["tidegate", "metric", f"accuracy={accuracy}", "--step", str(epoch)], check=True)
