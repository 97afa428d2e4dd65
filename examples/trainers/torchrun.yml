# A training on two nodes whose ranks each save a shard, and resume together after an eviction.
# The nodes' Python needs torch.
#   tidegate pool apply examples/pools/low-priority.yml
#   tidegate submit examples/trainers/torchrun.yml --stream
type: command
code: src
command: >-
  torchrun --nnodes $WORLD_SIZE --node-rank $NODE_RANK --nproc-per-node 1
  --master-addr $MASTER_ADDR --master-port $MASTER_PORT with_torchrun.py
resources:
  instance_count: 2
compute: azureml:cheap
