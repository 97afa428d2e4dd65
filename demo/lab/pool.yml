# A pool of a lab's own machines, in which a run may preempt those of a lower priority band.
type: amlcompute
name: lab
tidegate:
  provider: static
  preemption: bands
  defaults: {time: 8h, cpus_per_gpu: 1, memory_per_gpu: 128Mi}
