# The 28,481 jobs of KTH's IBM SP2 on its 100 processors, with EASY backfilling and with predicted run times.
#   tidegate plan examples/plans/kth.yml -o json
#
# The jobs save no checkpoints, so none yields. kth_sp2_raw.swf.gz is not part of Tidegate: it is the KTH SP2 log of the
# Parallel Workloads Archive.
name: default policy
workload: {trace: kth_sp2_raw.swf.gz}
sizes: [{name: processor, family: sp2, cpus: 1, memory: 1Ti}]
pools: [{name: main, size: processor, paid: true, min_instances: 100, max_instances: 100, order: strict}]
shake: 0s
seeds: 1

variations:
  - name: predictions and yields
    pools: [{name: main, backfill: predicted, yield_after: 2h}]
  - name: short runs first
    pools: [{name: main, short_first: true}]
