"""A data loader whose workers pass their batches through files in /dev/shm."""

import os
import time

import torch

torch.multiprocessing.set_sharing_strategy("file_system")
batches = iter(torch.utils.data.DataLoader(torch.randn(1000, 10_000), batch_size=10, num_workers=2))
next(batches)
print("makers", os.getpid(), *(worker.pid for worker in batches._workers), flush=True)
time.sleep(1000)
