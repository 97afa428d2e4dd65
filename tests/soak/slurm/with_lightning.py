"""A training that leaves signals, saving and resuming to Lightning. It prints a digest of its final weights."""

import hashlib
import os
import time
from typing import Any

import lightning
import torch

#: In each of the first attempts, the step at which the training is too slow for its time limit.
SLOW_STEPS = {0: 10, 1: 20, 2: 30}


class Model(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(8, 1)

    def on_train_start(self) -> None:
        print("begins at step", self.global_step)

    def on_train_batch_start(self, batch: Any, batch_idx: int) -> None:
        attempt = int(os.environ.get("SLURM_RESTART_COUNT", "0"))
        if "SLURM_JOB_ID" in os.environ and self.global_step == SLOW_STEPS.get(attempt):
            while not self.trainer.received_sigterm:
                time.sleep(0.1)

    def training_step(self, batch: Any) -> torch.Tensor:
        # Lightning does not restore the position of a data loader, so the data follow from the step.
        rows = torch.randn(16, 8, generator=torch.Generator().manual_seed(self.global_step))
        return (self.layer(rows).squeeze() - rows.sum(1)).square().mean()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters(), lr=0.05)


torch.manual_seed(0)
model = Model()
trainer = lightning.Trainer(max_steps=40, logger=False, enable_progress_bar=False, enable_model_summary=False)
trainer.fit(model, torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.zeros(100)), num_workers=1))
print("weights", hashlib.sha256(model.layer.weight.detach().numpy().tobytes()).hexdigest())
