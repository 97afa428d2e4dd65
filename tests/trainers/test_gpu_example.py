"""The training of the guides for EC2 and Azure, whose own tests mock PyTorch."""

import subprocess
import sys
from pathlib import Path


def test_the_gpu_example_trains_and_resumes(tmp_path: Path) -> None:
    command = [sys.executable, str(Path(__file__).parents[2] / "examples/gpu/train.py")]
    first, second = (subprocess.check_output(command, cwd=tmp_path, text=True) for _ in range(2))
    assert float(first.split()[-1]) < 0.05
    assert second.endswith("from epoch 10\n")
    assert (tmp_path / "outputs/model.pt").exists()
