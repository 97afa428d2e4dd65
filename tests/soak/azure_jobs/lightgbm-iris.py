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
species, _ = pandas.factorize(flowers.pop("species"))
mlflow.lightgbm.autolog()
rows = lightgbm.Dataset(flowers, species)
settings = {"objective": "multiclass", "num_class": 3, "min_data_in_leaf": 2, "verbose": -1}
model = lightgbm.train(settings, rows, valid_sets=[rows])
print(f"accuracy {(model.predict(flowers).argmax(axis=1) == species).mean():.2f}")
