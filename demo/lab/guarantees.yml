# Each team owns two GPUs. It lends those that it leaves idle, and takes them back when it needs them.
type: policy
quotas:
  - {unit: gpus, team: vision, pool: lab, nominal: 2}
  - {unit: gpus, team: nlp, pool: lab, nominal: 2}
