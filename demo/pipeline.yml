# Tells three cultivars of wine apart by 13 chemical measurements.
# wine.csv is "Wine" by S. Aeberhard and M. Forina (UCI Machine Learning Repository, CC BY 4.0), from scikit-learn's copy.
type: pipeline
experiment_name: wine
settings: {default_compute: spot}
jobs:
  prepare:
    code: src
    command: python3 prepare.py ${{inputs.table}} ${{outputs.data}}
    inputs:
      table: {type: uri_file, path: 'azureml:wine@latest'}
    outputs:
      data: {type: uri_folder}
  tune:
    type: sweep
    trial:
      code: src
      command: python3 train.py ${{inputs.data}} ${{search_space.rate}} ${{outputs.model}}
    inputs:
      data: ${{parent.jobs.prepare.outputs.data}}
    outputs:
      # The best trial's model is registered under this name.
      model: {type: custom_model, name: wine}
    search_space:
      rate: {type: choice, values: [0.03, 0.01, 0.1, 0.001, 0.0003, 0.0001]}
    sampling_algorithm: grid
    objective: {goal: minimize, primary_metric: loss}
    early_termination: {type: median_stopping, delay_evaluation: 8}
