# An elastic training: it runs on four nodes, and goes on with two if it loses one. Its global batch is the same at both sizes.
# The nodes' Python needs torch.
#   tidegate pool apply examples/pools/low-priority.yml
#   tidegate submit examples/trainers/elastic.yml --stream
type: command
code: src
command: python with_torchrun.py
distribution:
  type: pytorch
resources:
  instance_count: 2
  max_instance_count: 4
compute: azureml:cheap
tidegate:
  # Three instances could not share the batch of eight equally.
  instance_step: 2
  restart_time: 30s
