# The policy that 0.5.0 converted from examples/slurm/cluster. Its partition short is a class.
type: policy
quotas:
- unit: gpus
  class: debug
  each_user: true
  limit: 2
- unit: gpus
  team: vision
  limit: 6
- unit: vcpus
  team: seg
  limit: 8
- unit: gpus:a100
  team: seg
  limit: 2
- unit: memory
  team: seg
  limit: 10
- unit: gpus
  team: seg
  weight: 3
  budget: 1000/month
- unit: gpus
  user: ben
  limit: 1
- unit: runs
  user: ben
  limit: 4
- unit: queued
  user: ben
  limit: 10
pools:
  main:
    tidegate:
      provider: static
      order: people
      slurm:
        cluster_name: lab
      limits:
        priority: 50
        time: 72h
      preemption: bands
      defaults:
        memory_per_cpu: 100Mi
      default_class: normal
      classes:
        debug:
          users:
          - ann
          limits:
            time: 30m
            priority: 62
          defaults:
            memory_per_cpu: 100Mi
            priority: 62
        normal:
          limits:
            time: 72h
            priority: 50
          defaults:
            memory_per_cpu: 100Mi
            priority: 50
        scavenger:
          users:
          - ann
          limits:
            time: 72h
            priority: 25
          defaults:
            memory_per_cpu: 100Mi
            priority: 25
        short:
          limits:
            time: 2h
            priority: 50
          defaults:
            memory_per_cpu: 100Mi
            priority: 50
  cpu:
    tidegate:
      provider: static
      order: people
      slurm:
        cluster_name: lab
      limits:
        priority: 50
        time: 72h
      preemption: bands
      defaults:
        memory_per_cpu: 100Mi
      default_class: normal
      classes:
        debug:
          users:
          - ann
          limits:
            time: 30m
            priority: 62
          defaults:
            memory_per_cpu: 100Mi
            priority: 62
        normal:
          limits:
            time: 72h
            priority: 50
          defaults:
            memory_per_cpu: 100Mi
            priority: 50
        scavenger:
          users:
          - ann
          limits:
            time: 72h
            priority: 25
          defaults:
            memory_per_cpu: 100Mi
            priority: 25
teams:
  nlp:
    members:
    - ann
    closed: true
    default_for:
    - ann
  vision:
    members:
    - ann
    closed: true
    default_for: []
  seg:
    members:
    - ben
    closed: true
    default_for:
    - ben
users:
  ann:
    role: contributor
    unix_user: ann
  ben:
    role: contributor
    unix_user: ben
