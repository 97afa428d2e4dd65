# A short test that goes ahead of the queue, in the class `debug` of the pool in examples/pools/limited.yml.
#   tidegate submit examples/debug-class.yml --stream
command: echo "at most 30 minutes, at high priority"
compute: limited
tidegate:
  class: debug
