"""A job, an array, a failure, a cancellation and a requeue, with submitit."""

import os
import signal
import time

import submitit


class Resumed(submitit.helpers.Checkpointable):
    calls = 0

    def __call__(self) -> int:
        self.calls += 1
        while self.calls == 1:
            signal.pause()
        return self.calls


executor = submitit.AutoExecutor("logs")
executor.update_parameters(timeout_min=10)
print(executor.cluster, executor.submit(os.getenv, "SLURM_CLUSTER_NAME").result())
print([job.result() for job in executor.map_array(pow, [2, 3, 4], [2, 2, 2])])
print("ZeroDivisionError" in str(executor.submit(divmod, 1, 0).exception()))

executor.update_parameters(timeout_min=1, slurm_signal_delay_s=30)
print(executor.submit(Resumed()).result())

executor.update_parameters(slurm_additional_parameters={"hold": True})
held = executor.map_array(time.sleep, [1, 2])
held[1].cancel()
print([job.get_info(mode="force")["State"] for job in held])
