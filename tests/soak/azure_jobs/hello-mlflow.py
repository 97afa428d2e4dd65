"""Stands in for a program that records a parameter, a metric and a file with MLflow."""

import mlflow

mlflow.log_param("hello_param", "world")
mlflow.log_metric("hello_metric", 0.5)
mlflow.log_artifact(__file__)
print("logged", mlflow.get_run(mlflow.active_run().info.run_id).data.metrics["hello_metric"])
