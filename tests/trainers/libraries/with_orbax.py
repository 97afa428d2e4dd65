"""Updates an array that is sharded over two hosts. Orbax needs both to see the same directory while they save it."""

import os

import jax
import numpy as np
import orbax.checkpoint as ocp
from control import CHECKPOINTS, PLAN, RANK, pause, report, write_result
from jax.experimental import multihost_utils

jax.distributed.initialize(f"{os.environ['MASTER_ADDR']}:{os.environ['MASTER_PORT']}", int(os.environ["WORLD_SIZE"]), RANK)
sharding = jax.NamedSharding(jax.sharding.Mesh(jax.devices(), "hosts"), jax.P("hosts"))
state = {"weights": jax.make_array_from_callback((4,), sharding, lambda index: np.arange(4, dtype="float32")[index])}
with ocp.CheckpointManager(CHECKPOINTS, options=ocp.CheckpointManagerOptions(max_to_keep=2)) as manager:
    if first := manager.latest_step() or 0:
        state = manager.restore(first, args=ocp.args.StandardRestore(state))
    report("resumed", first)
    for step in range(first, 4):
        if step == PLAN.get("paused"):
            pause()
        state = {"weights": state["weights"] * 0.9 + step}
        manager.save(step + 1, args=ocp.args.StandardSave(state))
        manager.wait_until_finished()
result = multihost_utils.process_allgather(state["weights"], tiled=True).tolist()
if RANK == 0:
    write_result(result)
