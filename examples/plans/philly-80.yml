# The 82,247 jobs of Microsoft's Philly clusters in one pool of 80 nodes, with and without predictions and yields.
#   tidegate plan examples/plans/philly-80.yml -o json
#
# philly.yml says where philly.csv.gz comes from. The trace names no users and no time limits.
name: default policy
workload: {trace: philly.csv.gz}
sizes: [{name: philly, family: gpu, cpus: 8, memory: 512Gi, gpus: 8}]
pools: [{name: main, size: philly, paid: true, min_instances: 80, max_instances: 80, order: fair}]
checkpoints: {interval: 30min, cost: 30s, restore: 1min}
shake: 0s
seeds: 1

variations:
  - name: predictions and yields
    pools: [{name: main, backfill: predicted, yield_after: 2h}]
  - name: also short runs first
    pools: [{name: main, backfill: predicted, yield_after: 2h, short_first: true}]
