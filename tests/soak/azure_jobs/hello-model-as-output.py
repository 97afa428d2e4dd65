"""Stands in for a program that reads a model from its input, and saves it in MLflow's form as its output."""

import argparse
import json
from pathlib import Path

import mlflow.sklearn
from sklearn.linear_model import LinearRegression

parser = argparse.ArgumentParser()
parser.add_argument("--input_model", type=Path, required=True)
parser.add_argument("--custom_model_output", required=True)
options = parser.parse_args()
weights = json.loads((options.input_model / "weights.json").read_text())
model = LinearRegression(fit_intercept=False).fit([[1, 0], [0, 1]], weights)
mlflow.sklearn.save_model(model, options.custom_model_output, pip_requirements=["scikit-learn"])
assert mlflow.sklearn.load_model(options.custom_model_output).predict([[1, 1]]).round() == sum(weights)
print("saved the model")
