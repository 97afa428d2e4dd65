# A word count on a Spark cluster of its own, with two executors.
#   tidegate submit examples/spark/word-count.yml --stream
type: spark
code: .
entry:
  file: word_count.py
args: ${{inputs.text}} ${{outputs.counts}}
inputs:
  text: {type: uri_file, path: ../../LICENSE-APACHE}
outputs:
  counts: {type: uri_folder}
conf:
  spark.executor.instances: 2
  spark.executor.cores: 1
  spark.executor.memory: 1g
resources:
  runtime_version: "3.5"
