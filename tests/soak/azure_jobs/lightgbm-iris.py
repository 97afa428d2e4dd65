"""Stands in for a training with LightGBM that MLflow records."""

import argparse

import lightgbm
import matplotlib
import mlflow.lightgbm
import pandas

matplotlib.use("Agg")
parser = argparse.ArgumentParser()
parser.add_argument("--iris-csv", required=True)
flowers = pandas.read_csv(parser.parse_args().iris_csv)
species = flowers.pop("species")
mlflow.lightgbm.autolog()
model = lightgbm.LGBMClassifier(min_child_samples=2, verbose=-1)
model.fit(flowers, species, eval_set=[(flowers, species)])
print(f"accuracy {model.score(flowers, species):.2f}")
