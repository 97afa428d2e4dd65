"""Stands in for a training with scikit-learn that MLflow records."""

import argparse

import mlflow.sklearn
import pandas
from sklearn.svm import SVC

parser = argparse.ArgumentParser()
parser.add_argument("--iris-csv", required=True)
flowers = pandas.read_csv(parser.parse_args().iris_csv)
species = flowers.pop("species")
mlflow.sklearn.autolog()
print(f"accuracy {SVC().fit(flowers, species).score(flowers, species):.2f}")
