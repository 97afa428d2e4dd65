"""Trains a tiny language model below torchrun. Each rank saves its shard with torch.distributed.checkpoint."""

import math
import os
import shutil
import signal
from itertools import islice
from pathlib import Path

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from text import BATCH, EPOCHS, HELD_OUT, TRAINING, NextByte
from torch.distributed.checkpoint.state_dict import get_state_dict, set_state_dict
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import DataLoader, DistributedSampler

CHECKPOINTS = Path(os.environ.get("TIDEGATE_CHECKPOINT_DIR", "checkpoints"))


class Training:
    """`dcp` saves and loads an object by its `state_dict` and `load_state_dict`."""

    def __init__(self) -> None:
        self.model = DistributedDataParallel(NextByte())
        self.optimizer = torch.optim.AdamW(self.model.parameters(), lr=0.02)
        self.step = 0
        self.best = {"step": 0, "loss": math.inf}

    def state_dict(self) -> dict:
        model, optimizer = get_state_dict(self.model, self.optimizer)
        return {"model": model, "optimizer": optimizer, "step": self.step, "best": self.best}

    def load_state_dict(self, state: dict) -> None:
        set_state_dict(self.model, self.optimizer, model_state_dict=state["model"], optim_state_dict=state["optimizer"])
        self.step = state["step"]
        self.best = state["best"]

    def resume(self) -> None:
        # Rank 0 writes `.metadata` after all shards are complete.
        if saved := sorted(CHECKPOINTS.glob("step-*/.metadata")):
            dcp.load({"training": self}, checkpoint_id=saved[-1].parent)

    def save(self) -> None:
        dcp.save({"training": self}, checkpoint_id=CHECKPOINTS / f"step-{self.step:08}")
        if os.environ["LOCAL_RANK"] == "0":
            for old in sorted(CHECKPOINTS.glob("step-*"))[:-2]:
                shutil.rmtree(old)

    def learn(self, chunks: torch.Tensor) -> None:
        self.model(chunks).backward()
        self.optimizer.step()
        self.optimizer.zero_grad()
        self.step += 1

    @torch.no_grad()
    def evaluate(self) -> None:
        loss = self.model.module(HELD_OUT).item()
        print(f"step {self.step}: held-out loss {loss:.3f}")
        if loss < self.best["loss"]:
            self.best = {"step": self.step, "loss": loss}
            if dist.get_rank() == 0:
                CHECKPOINTS.mkdir(exist_ok=True)
                torch.save(self.model.module.state_dict(), CHECKPOINTS / "best.pt")


def on_any_rank(condition: bool) -> bool:
    count = torch.tensor(int(condition))
    dist.all_reduce(count)
    return bool(count)


def main() -> None:
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    torch.manual_seed(7)
    training = Training()
    training.resume()
    sampler = DistributedSampler(TRAINING)
    loader = DataLoader(TRAINING, batch_size=BATCH, sampler=sampler, num_workers=1)

    for epoch in range(training.step // len(loader), EPOCHS):
        sampler.set_epoch(epoch)
        for chunks in islice(loader, training.step % len(loader), None):
            training.learn(chunks)
            ends_epoch = training.step % len(loader) == 0
            # Ranks get the signal at different moments, but must save the same step.
            must_stop = on_any_rank(bool(signals))
            if ends_epoch:
                training.evaluate()
            if ends_epoch or must_stop:
                training.save()
            if must_stop:
                return

    if dist.get_rank() == 0:
        Path("outputs").mkdir(exist_ok=True)
        torch.save(training.model.module.state_dict(), "outputs/last.pt")
        shutil.copy(CHECKPOINTS / "best.pt", "outputs")
        print(f"best: step-{training.best['step']}")


if __name__ == "__main__":
    dist.init_process_group("gloo")
    main()
    dist.destroy_process_group()
