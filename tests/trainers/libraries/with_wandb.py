"""A Trainer that logs to Weights & Biases at each step, and saves only when it gets the notice."""

import os
import time

import torch
import wandb
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments
from transformers.trainer_utils import get_last_checkpoint

CHECKPOINTS = os.environ["TIDEGATE_CHECKPOINT_DIR"]


class SlowSteps(TrainerCallback):
    def on_step_end(self, args, state, *_, **__):
        time.sleep(1)
        wandb.log({"slept": state.global_step})
        print("step", state.global_step, flush=True)


wandb.init(id=os.environ["TIDEGATE_RUN"], dir="outputs", mode="offline")
arguments = TrainingArguments(
    output_dir=CHECKPOINTS,
    max_steps=1000,
    save_steps=1000,
    logging_steps=1,
    enable_jit_checkpoint=True,
    use_cpu=True,
    report_to="wandb",
    disable_tqdm=True,
)
model = GPT2LMHeadModel(GPT2Config(vocab_size=256, n_positions=16, n_embd=64, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=0))
chunks = [{"input_ids": chunk, "labels": chunk} for chunk in torch.randint(256, (80, 16))]
Trainer(model, arguments, train_dataset=chunks, callbacks=[SlowSteps()]).train(
    resume_from_checkpoint=get_last_checkpoint(CHECKPOINTS)
)
