# Each group's guarantee, and each person's limits.
#   tidegate apply examples/lab
type: policy
quotas:
  - {unit: gpus, team: nlp, pool: lab, nominal: 8, budget: 10000/month}
  - {unit: gpus, team: vision, pool: lab, nominal: 8}
  - {unit: gpus, team: speech, pool: lab, nominal: 8}
  - {unit: gpus, each_user: true, limit: 20}
  - {unit: gpus, each_user: true, class: debug, limit: 2}
  - {unit: queued, each_user: true, limit: 500}
  - {unit: sessions, each_user: true, limit: 1}
