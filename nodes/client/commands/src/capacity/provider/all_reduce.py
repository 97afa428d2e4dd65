"""Times an all-reduce over all ranks, with the backend that the argument names. Rank 0 prints the result."""

import json
import os
import re
import sys
import tempfile
import time
from pathlib import Path

import torch

WARM_UP_ROUNDS = 2
ROUNDS = 5


def main(backend: str, log: Path) -> None:
    # NCCL names its network only in its log.
    os.environ.update(NCCL_DEBUG="INFO", NCCL_DEBUG_FILE=str(log))
    on_gpus = backend == "nccl"
    size = 1 << 30 if on_gpus else 64 << 20
    if on_gpus:
        torch.cuda.set_device(int(os.environ["LOCAL_RANK"]))
    torch.distributed.init_process_group(backend)
    tensor = torch.ones(size // 4, device="cuda" if on_gpus else "cpu")

    def time_rounds(count: int) -> float:
        started = time.perf_counter()
        for _ in range(count):
            torch.distributed.all_reduce(tensor)
        if on_gpus:
            torch.cuda.synchronize()
        return (time.perf_counter() - started) / count

    try:
        time_rounds(WARM_UP_ROUNDS)
        seconds = time_rounds(ROUNDS)
        torch.distributed.destroy_process_group()
    finally:
        text = log.read_text(errors="replace") if log.exists() else ""
        if os.environ["LOCAL_RANK"] == "0":
            sys.stderr.write(text)
    if os.environ["RANK"] == "0":
        networks = re.findall(r"Using network (.+)", text) or [""]
        result = {"ranks": int(os.environ["WORLD_SIZE"]), "bytes": size, "seconds": seconds, "network": networks[-1].strip()}
        print("all-reduce:", json.dumps(result), flush=True)


with tempfile.TemporaryDirectory() as directory:
    main(sys.argv[1], Path(directory, "nccl.log"))
