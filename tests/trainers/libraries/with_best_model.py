"""A Lightning training that writes a better model every 6 steps, and the state that it resumes from every 20."""

import os
import time

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint

CHECKPOINTS = os.environ["TIDEGATE_CHECKPOINT_DIR"]


class Training(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.model = torch.nn.Linear(200, 200)

    def training_step(self, batch):
        time.sleep(1)
        print("step", self.global_step + 1, flush=True)
        return self.model(batch).square().mean()

    def validation_step(self, batch):
        self.log("val_loss", 1 / (1 + self.global_step))

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters())


best = ModelCheckpoint(CHECKPOINTS, filename="best", monitor="val_loss", enable_version_counter=False)
last = ModelCheckpoint(CHECKPOINTS, filename="last", every_n_train_steps=20, enable_version_counter=False)
trainer = lightning.Trainer(callbacks=[best, last], max_steps=1000, val_check_interval=6, logger=False, enable_progress_bar=False)
training, validation = (torch.utils.data.DataLoader(torch.randn(count, 200)) for count in (1000, 1))
trainer.fit(Training(), training, validation, ckpt_path="last")
