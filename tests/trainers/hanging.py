"""Fits a line on several ranks. Only rank 0 prints and saves. Unless it has resumed, the last rank hangs in a loop of its own."""

import os
import time
from pathlib import Path

import torch
import torch.distributed as dist


def wait_for_shard() -> None:
    while True:
        time.sleep(1)  # It hangs here.


dist.init_process_group("gloo")
rank = dist.get_rank()
torch.manual_seed(rank)
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.3)
checkpoint = Path(os.environ["TIDEGATE_CHECKPOINT_DIR"], "last.pt")
first = 0
if checkpoint.exists():
    first, weights = torch.load(checkpoint)
    model.load_state_dict(weights)
batches = torch.utils.data.DataLoader(torch.rand(64 * (100 - first), 1) * 2 - 1, batch_size=64, num_workers=1)
for step, x in enumerate(batches, first + 1):
    if step == 95 and first == 0 and rank == dist.get_world_size() - 1:
        wait_for_shard()
    optimizer.zero_grad()
    ((model(x) - (3 * x + 1)) ** 2).mean().backward()
    optimizer.step()
    time.sleep(0.2)
    if rank == 0:
        print(f"step {step}")
        if step == 60:
            torch.save((step, model.state_dict()), checkpoint)
if rank == 0:
    print(f"from step {first}: y = {model.module.weight.item():.2f} * x + {model.module.bias.item():.2f}")
dist.destroy_process_group()
