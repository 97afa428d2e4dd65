# A training with Hugging Face's Trainer that saves when its node is evicted, and resumes on the next one.
# The nodes' Python needs torch, transformers, accelerate and mlflow-skinny.
#   tidegate pool apply examples/pools/low-priority.yml
#   tidegate submit examples/trainers/trainer.yml --stream     # on two nodes: --set resources.instance_count=2
type: command
code: src
command: python with_trainer.py
compute: azureml:cheap
