# An array with an element for each value, held until you release it.
#   tidegate submit examples/values.yml --name values
#   tidegate run release values
#   tidegate logs values --all --follow
command: echo "rate $TIDEGATE_ARRAY_VALUE"
resources:
  cpus: 1
tidegate:
  array: [0.1, 0.03, 0.01]
  hold: true
