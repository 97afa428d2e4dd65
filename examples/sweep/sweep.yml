# Searches for a learning rate and a momentum, and stops the trials that fall behind.
#   tidegate submit examples/sweep/sweep.yml --name tune --wait
#   tidegate run download tune                           # the outputs of the best trial
type: sweep
trial:
  code: .
  command: python3 train.py --rate ${{search_space.rate}} --momentum ${{search_space.momentum}} --pause ${{inputs.pause}}
inputs:
  # Seconds to pause after each epoch, so that there is time to watch.
  pause: 0.3
resources:
  cpus: 1
search_space:
  # The bounds are exponents: from e^-9 = 0.00012 to e^0 = 1.
  rate: {type: loguniform, min_value: -9, max_value: 0}
  momentum: {type: choice, values: [0, 0.5, 0.9]}
sampling_algorithm: bayesian
objective: {goal: minimize, primary_metric: loss}
early_termination: {type: median_stopping, delay_evaluation: 3}
limits: {max_total_trials: 16, max_concurrent_trials: 4, timeout: 600}
