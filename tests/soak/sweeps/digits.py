"""Trains a small network on scikit-learn's digits, and reports its accuracy on held-out images after each epoch."""

import subprocess
import sys

from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split
from sklearn.neural_network import MLPClassifier

rate, decay, epochs = float(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3])
images, labels = load_digits(return_X_y=True)
train, test, train_labels, test_labels = train_test_split(images / 16, labels, random_state=0)
network = MLPClassifier((128, 128), solver="sgd", learning_rate_init=rate, alpha=decay, batch_size=4, random_state=0)
for epoch in range(epochs):
    network.partial_fit(train, train_labels, classes=range(10))
    subprocess.run(["tidegate", "metric", f"accuracy={network.score(test, test_labels)}", "--step", str(epoch)], check=True)
