"""What the three trainings share: a text that every Python has, as bytes, and a model that predicts the next byte.

The text is so short that a model soon overfits, so its best checkpoint is not its last one.
"""

import os
from pydoc_data.topics import topics

import torch
from torch import nn

EPOCHS = 12
# All ranks together take 8 chunks at a step, so an epoch has 10 steps.
BATCH = max(1, 8 // int(os.environ.get("WORLD_SIZE", "1")))

_TEXT = " ".join(topics["types"].split()).encode()
TRAINING, HELD_OUT = torch.tensor(list(_TEXT[: 96 * 16])).view(96, 16).split([80, 16])


class NextByte(nn.Module):
    """Returns its loss on a batch of chunks."""

    def __init__(self) -> None:
        super().__init__()
        self.embedding = nn.Embedding(256, 64)
        self.memory = nn.GRU(64, 64, batch_first=True)
        self.head = nn.Linear(64, 256)

    def forward(self, chunks: torch.Tensor) -> torch.Tensor:
        states, _ = self.memory(self.embedding(chunks[:, :-1]))
        return nn.functional.cross_entropy(self.head(states).flatten(0, 1), chunks[:, 1:].flatten())
