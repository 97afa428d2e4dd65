"""Fits a small network to a curve. After an eviction it resumes from its last checkpoint."""

import os
from pathlib import Path

import torch

device = "cuda" if torch.cuda.is_available() else "cpu"
model = torch.nn.Sequential(torch.nn.Linear(1, 64), torch.nn.Tanh(), torch.nn.Linear(64, 1)).to(device)
optimizer = torch.optim.Adam(model.parameters(), lr=0.01)

checkpoint = Path(os.environ.get("TIDEGATE_CHECKPOINT_DIR", ".")) / "state.pt"
done = 0
if checkpoint.exists():
    state = torch.load(checkpoint, map_location=device)
    model.load_state_dict(state["model"])
    optimizer.load_state_dict(state["optimizer"])
    done = state["epoch"]
print(f"training on {device} from epoch {done}", flush=True)

for epoch in range(done + 1, 11):
    for _ in range(100):
        inputs = torch.randn(256, 1, device=device)
        loss = torch.nn.functional.mse_loss(model(inputs), torch.sin(inputs))
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    print(f"epoch {epoch}: loss {float(loss.detach()):.5f}", flush=True)
    draft = checkpoint.with_name(".state.pt")
    torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict(), "epoch": epoch}, draft)
    draft.replace(checkpoint)

Path("outputs").mkdir(exist_ok=True)
torch.save(model.state_dict(), "outputs/model.pt")
