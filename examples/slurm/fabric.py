"""Adds up the ranks, which Lightning reads from Slurm's variables."""

import torch
from lightning_fabric import Fabric

fabric = Fabric(accelerator="cpu", strategy="ddp", devices=2, num_nodes=2)
fabric.launch()
total = fabric.all_reduce(torch.tensor(fabric.global_rank), reduce_op="sum")
found = type(fabric.strategy.cluster_environment).__name__
print(f"{found}: rank {fabric.global_rank} on node {fabric.node_rank} has the sum {total.item()}")
