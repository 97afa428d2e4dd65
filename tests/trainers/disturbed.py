"""Executes an unchanged training, and pauses it where the test wants to take its node away: `disturbed.py SCRIPT`.

The directory `$CONTROL` has the plan of each attempt. Ranks and test tell each other by files there how far they are.
"""

import errno
import hashlib
import json
import os
import runpy
import select
import signal
import sys
import threading
import time
from pathlib import Path

import torch
from torch.optim.optimizer import register_optimizer_step_post_hook

CONTROL = Path(os.environ["CONTROL"]) / os.environ["TIDEGATE_ATTEMPT"]
CHECKPOINTS = Path(os.environ["TIDEGATE_CHECKPOINT_DIR"])
RANK = os.environ.get("RANK", "0")
PLAN = json.loads((CONTROL / "plan").read_text())


def report(event: str, value: object) -> None:
    draft = CONTROL / f".{RANK}"
    draft.write_text(json.dumps(value))
    draft.replace(CONTROL / f"{event}.{RANK}")


def saved_files() -> dict[tuple[Path, int], str]:
    """The digest of each file but the logs, by its path and time."""
    files = [path for path in CHECKPOINTS.rglob("*") if path.is_file() and "lightning_logs" not in path.parts]
    return {(path, path.stat().st_mtime_ns): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def pause(digests: list[str], until: str = "go") -> None:
    """Waits until the test lets the training go on, or any rank has got SIGTERM. Either creates the file `until`."""
    signals, writer = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(writer)
    report("paused", {"node": os.environ["TIDEGATE_NODE"], "digests": digests})
    while not (CONTROL / until).exists():
        if select.select([signals], [], [], 0.1)[0] and signal.SIGTERM in os.read(signals, 100):
            (CONTROL / until).touch()
    # Trainer acts on the signal after three seconds, in which a tiny model would finish its training.
    for thread in threading.enumerate():
        if isinstance(thread, threading.Timer):
            thread.join()


def hang() -> None:
    report("half-saved", True)
    while True:
        time.sleep(1)


def hang_in_next_save() -> None:
    """Trainer hangs between two files, torch.distributed.checkpoint before its metadata, and Lightning within its one file."""

    def audit(event: str, arguments: tuple) -> None:
        if event == "open" and str(arguments[0]).endswith(("trainer_state.json", ".metadata.tmp")):
            hang()
        # Lightning copies its file in place when the temporary directory is on another mount.
        if event == "os.rename" and str(arguments[1]).endswith("last.ckpt"):
            os.sendfile = send_a_part
            raise OSError(errno.EXDEV, "another mount")

    def send_a_part(target: int, source: int, *_: int) -> None:
        os.write(target, os.read(source, 1000))
        hang()

    sys.addaudithook(audit)


class Steps:
    def __init__(self) -> None:
        self.has_started = False
        self.before_save: dict[tuple[Path, int], str] = {}

    def after_step(self, optimizer: torch.optim.Optimizer, *_: object) -> None:
        # torch.distributed.checkpoint fills an empty optimizer by a step without effect.
        if optimizer.param_groups[0]["lr"] == 0:
            return
        step = int(next(iter(optimizer.state.values()))["step"])
        if not self.has_started:
            self.has_started = True
            report("resumed", step - 1)
        if step == PLAN.get("saved"):
            self.before_save = saved_files()
        if step == PLAN.get("paused"):
            pause([digest for file, digest in saved_files().items() if file not in self.before_save])
            if PLAN["in_save"]:
                hang_in_next_save()
        if step == PLAN.get("awaits_stop"):
            pause([], until="stopped")


if os.environ.get("DOUBLE_PRECISION"):
    torch.set_default_dtype(torch.float64)
register_optimizer_step_post_hook(Steps().after_step)
sys.argv.pop(0)
sys.path.insert(0, os.getcwd())
runpy.run_path(sys.argv[0], run_name="__main__")
