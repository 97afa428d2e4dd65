"""Trains with scikit-learn's autolog, and gives the model an alias."""

import os

import gate
import mlflow
from sklearn import datasets, linear_model

mlflow.autolog()
with mlflow.start_run() as run:
    mlflow.log_param("attempt", os.environ["TIDEGATE_ATTEMPT"])
    mlflow.log_metric("attempt", int(os.environ["TIDEGATE_ATTEMPT"]))
    gate.begin()
    linear_model.LogisticRegression(max_iter=500).fit(*datasets.load_iris(return_X_y=True))
version = mlflow.register_model(f"runs:/{run.info.run_id}/model", "iris").version
mlflow.MlflowClient().set_registered_model_alias("iris", "champion", version)
gate.notify("registered")
