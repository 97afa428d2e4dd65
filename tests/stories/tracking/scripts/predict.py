"""Loads a model by its alias, and from the folder of an input."""

import sys

import mlflow.sklearn

print(*(mlflow.sklearn.load_model(uri).predict([[5, 3.5, 1.4, 0.2]]) for uri in ["models:/iris@champion", sys.argv[1]]))
