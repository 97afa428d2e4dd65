# The 120 jobs of the Shockwave paper on its 32 GPUs, with and without predictions and yields.
#   tidegate plan examples/plans/shockwave.yml -o json
#
# shockwave_120.csv is not part of Tidegate: a table with the columns submit_s, duration_s and gpus, made from the trace and the
# results in https://github.com/uw-mad-dash/shockwave. Its run times were measured, so saving a checkpoint adds nothing to them.
name: default policy
workload: {trace: shockwave_120.csv}
sizes: [{name: node, family: gpu, cpus: 4, memory: 512Gi, gpus: 4}]
pools: [{name: main, size: node, paid: true, min_instances: 8, max_instances: 8, order: fair}]
checkpoints: {interval: 30min, restore: 1min}
shake: 0s
seeds: 1

variations:
  - name: predictions and yields
    pools: [{name: main, backfill: predicted, yield_after: 2h}]
  - name: also defragmentation
    pools: [{name: main, backfill: predicted, yield_after: 2h, defragment: true}]
