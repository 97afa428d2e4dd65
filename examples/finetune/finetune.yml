# Fine-tunes a real language model, distilgpt2 from huggingface.co, on low-priority nodes. A node that is taken away costs
# a few steps: the next one goes on from the checkpoint. Nodes need
# micromamba, mamba or conda. A node with a GPU gets the build of PyTorch for its driver.
#   tidegate pool apply examples/pools/low-priority.yml
#   tidegate submit examples/finetune/finetune.yml --stream --name finetune
#   tidegate run download finetune                       # the model, in finetune/outputs/model
type: command
code: src
command: python finetune.py --model ${{inputs.model}} --steps ${{inputs.steps}}
inputs:
  model: distilbert/distilgpt2
  steps: 60
environment:
  conda_file:
    name: finetune
    channels: [conda-forge]
    dependencies: [python=3.12, pytorch=2, transformers=5]
compute: azureml:cheap
