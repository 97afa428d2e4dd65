# Starts on the vision group's servers if it may and they have room, and otherwise on any.
#   tidegate submit examples/partitions/job.yml
type: command
command: hostname
resources: {cpus: 1}
tidegate:
  partitions: [vision, main]
