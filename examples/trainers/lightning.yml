# A training with Lightning that resumes after an eviction, and still knows its best checkpoint.
# The nodes' Python needs lightning and tensorboard.
#   tidegate pool apply examples/pools/low-priority.yml
#   tidegate submit examples/trainers/lightning.yml --stream     # on two nodes: --set resources.instance_count=2
type: command
code: src
command: python with_lightning.py
compute: azureml:cheap
