"""Trains a tiny language model with Hugging Face's Trainer, and resumes after an eviction."""

import os
import shutil
import signal
from pathlib import Path

import torch
import torch.distributed as dist
from text import BATCH, EPOCHS, HELD_OUT, TRAINING
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments, set_seed
from transformers.trainer_utils import get_last_checkpoint

CHECKPOINTS = os.environ.get("TIDEGATE_CHECKPOINT_DIR", "checkpoints")
RANKS = int(os.environ.get("WORLD_SIZE", "1"))


class SaveTogether(TrainerCallback):
    """Saves and stops at SIGTERM. Unlike with `enable_jit_checkpoint`, all ranks agree on the step."""

    def __init__(self) -> None:
        self.signals: list[int] = []
        signal.signal(signal.SIGTERM, lambda number, _: self.signals.append(number))

    def on_step_end(self, args, state, control, **_) -> None:
        signals = torch.tensor(len(self.signals), device=args.device)
        dist.all_reduce(signals)
        if signals:
            control.should_save = control.should_training_stop = True


def main() -> None:
    set_seed(7)
    # A just-in-time checkpoint may be taken within a step. With dropout, the resumed step would draw other numbers.
    no_dropout = {"attn_pdrop": 0.0, "embd_pdrop": 0.0, "resid_pdrop": 0.0}
    size = {"vocab_size": 256, "n_positions": 16, "n_embd": 64, "n_layer": 1, "n_head": 2}
    arguments = TrainingArguments(
        output_dir=CHECKPOINTS,
        enable_jit_checkpoint=RANKS == 1,
        save_steps=10,
        save_total_limit=3,
        eval_strategy="steps",
        logging_steps=10,
        metric_for_best_model="loss",
        num_train_epochs=EPOCHS,
        learning_rate=0.01,
        per_device_train_batch_size=BATCH,
        dataloader_num_workers=1,
        use_cpu=not torch.cuda.is_available(),
        report_to="mlflow" if "MLFLOW_TRACKING_URI" in os.environ else "none",
        disable_tqdm=True,
    )
    trainer = Trainer(
        GPT2LMHeadModel(GPT2Config(bos_token_id=0, eos_token_id=0, **size, **no_dropout)),
        arguments,
        train_dataset=[{"input_ids": chunk, "labels": chunk} for chunk in TRAINING],
        eval_dataset=[{"input_ids": chunk, "labels": chunk} for chunk in HELD_OUT],
        callbacks=[SaveTogether()] if RANKS > 1 else [],
    )
    trainer.train(resume_from_checkpoint=get_last_checkpoint(CHECKPOINTS))

    # `train` also returns after a save at SIGTERM.
    if trainer.state.global_step == trainer.state.max_steps:
        trainer.save_model("outputs/last")
        if trainer.is_world_process_zero():
            best = Path(trainer.state.best_model_checkpoint)
            shutil.copytree(best, "outputs/best", dirs_exist_ok=True)
            print("best:", best.name)


if __name__ == "__main__":
    main()
