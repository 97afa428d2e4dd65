"""The measurements, which are the same for every scheduler."""

import itertools
import os
import select
import shlex
import time

from cluster import TIMEOUT, Cluster, ReplicatedCluster, wait_until
from sandbox import BenchmarkError


class Workloads:
    """Times jobs that report their result by writing one byte to a pipe, so that no client's polling is measured."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        path = cluster.work / "results"
        os.mkfifo(path)
        self.pipe = os.open(path, os.O_RDWR)
        self.script = f"echo >{shlex.quote(str(path))}"
        self.names = (f"job-{number}" for number in itertools.count())

    def measure_latencies(self, count: int) -> list[float]:
        """Returns the milliseconds from submission to result on an idle cluster, after one job that warms it up."""
        times = []
        for turn in range(count + 1):
            # Slurm starts batch jobs once a second, so the pauses spread the submissions evenly over a second.
            time.sleep(0.2 + turn / count)
            times.append(self.time_job(1) * 1000)
        return times[1:]

    def measure_array(self, count: int) -> float:
        """Returns the tasks per second of one array, from its submission to its last result."""
        return count / self.time_job(count)

    def measure_submissions(self, count: int) -> float:
        """Returns the submissions per second of one client. The jobs stay in the queue, so call this last."""
        start = time.monotonic()
        for _ in range(count):
            self.cluster.submit_waiting(next(self.names))
        rate = count / (time.monotonic() - start)
        if (queued := self.cluster.count_unfinished()) != count:
            raise BenchmarkError(f"{queued} jobs are queued instead of {count}")
        return rate

    def measure_failover(self, cluster: ReplicatedCluster) -> float:
        """Returns the milliseconds from SIGKILL for the leader to the result of a job that is submitted right after it."""
        leader = wait_until("a leader with two followers", cluster.find_leader)
        name = next(self.names)

        def submit() -> bool:
            # Both schedulers run a job once, however often it is submitted under the same name.
            cluster.submit(name, self.script, 1)
            return True

        start = time.monotonic()
        cluster.kill_server(leader)
        wait_until("a new leader to accept a job", submit, interval=0.02)
        self.read_results(1)
        elapsed = time.monotonic() - start
        self.wait_until_idle()
        cluster.restart_server(leader)
        wait_until("the killed server to catch up", cluster.find_leader)
        # The node and the other servers need a moment more to connect to it again.
        time.sleep(2)
        return elapsed * 1000

    def time_job(self, count: int) -> float:
        start = time.monotonic()
        self.cluster.submit(next(self.names), self.script, count)
        self.read_results(count)
        elapsed = time.monotonic() - start
        self.wait_until_idle()
        return elapsed

    def read_results(self, count: int) -> None:
        while count:
            if not select.select([self.pipe], [], [], TIMEOUT)[0]:
                raise BenchmarkError(f"{count} results are missing after {TIMEOUT} s")
            count -= len(os.read(self.pipe, count))

    def wait_until_idle(self) -> None:
        wait_until("all jobs to end", lambda: self.cluster.count_unfinished() == 0)
        if select.select([self.pipe], [], [], 0)[0]:
            raise BenchmarkError("a job has run twice")
