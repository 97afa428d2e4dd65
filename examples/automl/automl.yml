# Finds a classifier for a table. The nodes install its packages with `uv`.
#   tidegate submit examples/automl/automl.yml --stream
#   tidegate run best last
type: automl
task: classification
target_column_name: kind
primary_metric: AUC_weighted
training_data: {type: uri_file, path: ../train/flowers.csv}
test_data_size: 0.2
limits:
  timeout_minutes: 15
  max_concurrent_trials: 2
training:
  allowed_training_algorithms: [light_gbm, logistic_regression, random_forest]
