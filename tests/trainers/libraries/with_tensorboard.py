"""A Trainer that writes TensorBoard's events into its checkpoint directory at each step, and does not save at SIGTERM."""

import os
import time
from typing import Any

import torch
from torch.utils.tensorboard import SummaryWriter
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainerState, TrainingArguments
from transformers.integrations import TensorBoardCallback
from transformers.trainer_utils import get_last_checkpoint

CHECKPOINTS = os.environ["TIDEGATE_CHECKPOINT_DIR"]


class SlowSteps(TrainerCallback):
    def on_step_end(self, args: TrainingArguments, state: TrainerState, *_: Any, **__: Any) -> None:
        time.sleep(1)
        print("step", state.global_step, flush=True)


arguments = TrainingArguments(
    output_dir=CHECKPOINTS, max_steps=1000, save_steps=20, logging_steps=1, use_cpu=True, report_to="none", disable_tqdm=True
)
model = GPT2LMHeadModel(GPT2Config(vocab_size=256, n_positions=16, n_embd=64, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=0))
chunks = [{"input_ids": chunk, "labels": chunk} for chunk in torch.randint(256, (80, 16))]
callbacks = [SlowSteps(), TensorBoardCallback(SummaryWriter(f"{CHECKPOINTS}/runs"))]
Trainer(model, arguments, train_dataset=chunks, callbacks=callbacks).train(resume_from_checkpoint=get_last_checkpoint(CHECKPOINTS))
