# The whole lab: a pool of its own machines, and its people and teams.
type: policy
pools:
  lab:
    tidegate:
      provider: static
      defaults: {time: 8h, cpus_per_gpu: 1, memory_per_gpu: 128Mi}
users:
  ann: {role: contributor}
  ben: {role: contributor}
teams:
  vision: {members: [ann]}
  nlp: {members: [ben]}
