"""Trains a tiny language model with Lightning, and resumes from the last whole epoch after an eviction."""

import os
import shutil
from pathlib import Path

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from lightning.pytorch.loggers import TensorBoardLogger
from text import BATCH, EPOCHS, HELD_OUT, TRAINING, NextByte
from torch.utils.data import DataLoader, DistributedSampler

CHECKPOINTS = os.environ.get("TIDEGATE_CHECKPOINT_DIR", "checkpoints")
RANKS = int(os.environ.get("WORLD_SIZE", "1"))
RANKS_PER_NODE = int(os.environ.get("LOCAL_WORLD_SIZE", "1"))


class Training(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.model = NextByte()

    def training_step(self, chunks: torch.Tensor) -> torch.Tensor:
        return self.model(chunks)

    def validation_step(self, chunks: torch.Tensor) -> None:
        self.log("val_loss", self.model(chunks), sync_dist=True)

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.AdamW(self.parameters(), lr=0.02)


def main() -> None:
    lightning.seed_everything(7)
    best = ModelCheckpoint(CHECKPOINTS, filename="best-{step}", monitor="val_loss", enable_version_counter=False)
    # `save_last` of the callback above would write only when the loss has improved.
    last = ModelCheckpoint(CHECKPOINTS, filename="last", enable_version_counter=False)
    trainer = lightning.Trainer(
        callbacks=[best, last],
        num_nodes=RANKS // RANKS_PER_NODE,
        devices=RANKS_PER_NODE,
        strategy="ddp" if RANKS > 1 else "auto",
        max_epochs=EPOCHS,
        logger=TensorBoardLogger(CHECKPOINTS, version=0),
        log_every_n_steps=10,
        enable_progress_bar=False,
    )

    def loader(chunks: torch.Tensor) -> DataLoader:
        # Lightning's own sampler shuffles, and gives a resumed epoch another order than an undisturbed one.
        sampler = DistributedSampler(chunks, RANKS, int(os.environ.get("RANK", "0")), shuffle=False)
        return DataLoader(chunks, batch_size=BATCH, sampler=sampler, num_workers=1)

    trainer.fit(Training(), loader(TRAINING), loader(HELD_OUT), ckpt_path="last")

    trainer.save_checkpoint("outputs/last.ckpt")
    if trainer.is_global_zero:
        shutil.copy(best.best_model_path, "outputs/best.ckpt")
        print("best:", Path(best.best_model_path).stem)


if __name__ == "__main__":
    main()
