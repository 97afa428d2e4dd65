"""Teaches a language model the style of Python's reference manual, which every Python has. Can be stopped at any step."""

import argparse
import os
import signal
from pathlib import Path
from pydoc_data.topics import topics

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

CHECKPOINT = Path(os.environ.get("TIDEGATE_CHECKPOINT_DIR", ".")) / "state.pt"
TOKENS, BATCH, SAVE_EVERY = 64, 4, 20
DEVICE = "cuda" if torch.cuda.is_available() else "cpu"


def load_text_chunks(tokenizer) -> torch.Tensor:
    """Returns the manual in shuffled chunks of equal length."""
    tokens = torch.tensor(tokenizer(" ".join(" ".join(topics.values()).split()), verbose=False).input_ids)
    chunks = tokens[: len(tokens) // TOKENS * TOKENS].view(-1, TOKENS)
    return chunks[torch.randperm(len(chunks), generator=torch.Generator().manual_seed(7))].to(DEVICE)


def save(state: dict) -> None:
    """Names that begin with a dot are not stored, so the checkpoint never has half a file."""
    draft = CHECKPOINT.with_name(".state.pt")
    torch.save(state, draft)
    draft.replace(CHECKPOINT)


def loss_on(model, chunks: torch.Tensor) -> float:
    with torch.no_grad():
        return model.eval()(chunks, labels=chunks).loss.item()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--model", required=True)
    parser.add_argument("--steps", type=int, required=True)
    options = parser.parse_args()
    stop_signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stop_signals.append(number))

    tokenizer = AutoTokenizer.from_pretrained(options.model)
    model = AutoModelForCausalLM.from_pretrained(options.model).to(DEVICE)
    chunks = load_text_chunks(tokenizer)
    held_out, training = chunks[:16], chunks[16:]
    print(f"loss before: {loss_on(model, held_out):.3f}")
    # Only the last two layers learn, which keeps a checkpoint at 170 MB.
    layers = model.requires_grad_(False).transformer.h[-2:].requires_grad_(True)
    optimizer = torch.optim.AdamW(layers.parameters(), lr=3e-4)
    done = 0
    if CHECKPOINT.exists():
        state = torch.load(CHECKPOINT, map_location=DEVICE)
        layers.load_state_dict(state["layers"])
        optimizer.load_state_dict(state["optimizer"])
        done = state["done"]
        print("resuming after step", done)

    for step in range(done + 1, options.steps + 1):
        # The step alone decides batch and dropout, so an interruption does not change the result.
        torch.manual_seed(step)
        batch = training[torch.randint(len(training), (BATCH,))]
        loss = model.train()(batch, labels=batch).loss
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        print(f"step {step}: loss {loss.item():.3f}")
        if stop_signals or step % SAVE_EVERY == 0:
            save({"layers": layers.state_dict(), "optimizer": optimizer.state_dict(), "done": step})
        if stop_signals:
            return

    print(f"loss after: {loss_on(model, held_out):.3f}")
    model.save_pretrained("outputs/model")
    tokenizer.save_pretrained("outputs/model")


main()
