# The rules for runs on a lab's servers.
#   tidegate apply examples/lab
type: amlcompute
name: lab
tidegate:
  provider: static
  order: people
  defaults: {time: 4h, cpus_per_gpu: 6, memory_per_gpu: 6Gi}
  limits: {time: 3d, priority: medium, cpus_per_gpu: 6, memory_per_gpu: 6Gi, on_idle_gpus: {after: 2h}}
  classes:
    debug:
      defaults: {priority: high}
      limits: {time: 30m}
  personal_bookings: {gpus: 4, duration: 8h, ahead: 14d, count: 3}
