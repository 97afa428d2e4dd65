# A parallel job: two shards score a folder of files, and the rows arrive in one file, in the order of the input.
#   tidegate submit examples/batch/score.yml --name scored --wait
#   tidegate run download scored
type: parallel
inputs:
  flowers: {type: uri_folder, path: flowers}
  model: {type: custom_model, path: model}
outputs:
  kinds: {type: uri_folder}
input_data: ${{inputs.flowers}}
mini_batch_size: 1
resources: {instance_count: 2}
max_concurrency_per_instance: 2
retry_settings: {max_retries: 2, timeout: 60}
task:
  code: src
  entry_script: score.py
  model: ${{inputs.model}}
  append_row_to: ${{outputs.kinds}}/kinds.csv
