# A run that needs certain GPUs, in a pool whose machines have different ones. `tidegate gpu list` shows them.
#   tidegate submit examples/gpu-model.yml --set compute=lab
command: nvidia-smi -L
resources:
  gpus: 2
tidegate:
  # Either model will do, but not one of each, and no A100 with 40 GB.
  require:
    gpu: A100,H100
  same_gpu_model: true
  gpu_memory: 80Gi
  machines: [gpu1, gpu2, gpu3] # Only these machines are used.
  exclude_machines: [gpu3] # This one is not, even if it is listed.
  distinct_machines: true # With several instances, each gets a machine of its own.
  gpu_variable: CUDA_VISIBLE_DEVICES # On AMD GPUs, the other two variables are then unset.
