"""Prints empty calls a second, and the median microseconds of one, for Tidegate, Dask and Ray.

The arguments are the folder with the package `tidegate`, and the program. Each system submits its calls one by one, and fetches
the results in the way that is fastest with it. The best of three rounds counts.
"""

import os
import statistics
import sys
import tempfile
import time

WORKERS, MANY, SINGLE, ROUNDS = 2, 5000, 300, 3


def empty():
    pass


def measure(submit, gather):
    def seconds(count):
        start_time = time.perf_counter()
        assert gather([submit() for _ in range(count)]) == [None] * count
        return time.perf_counter() - start_time

    seconds(MANY)
    rate = max(MANY / seconds(MANY) for _ in range(ROUNDS))
    one = min(statistics.median(seconds(1) for _ in range(SINGLE)) for _ in range(ROUNDS))
    return round(rate), round(one * 1e6)


def by_tidegate():
    sys.path.insert(0, sys.argv[1])
    os.environ["TIDEGATE_BIN"] = sys.argv[2]
    import tidegate

    with tidegate.up(), tidegate.Executor(WORKERS) as executor:
        return measure(lambda: executor.submit(empty), lambda calls: [call.result() for call in calls])


def by_dask():
    from distributed import Client

    with Client(n_workers=WORKERS, threads_per_worker=1, host="127.0.0.1", dashboard_address=None) as client:
        return measure(lambda: client.submit(empty, pure=False), client.gather)


def by_ray():
    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    # Ray otherwise looks for the address by which this machine reaches the internet.
    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"
    # Without this file, Ray asks the metadata addresses of clouds where it runs, also if it reports nothing.
    os.environ["HOME"] = os.getcwd()
    with open("ray_bootstrap_config.yaml", "w") as config:
        config.write("{}")
    import ray

    with ray.init(address="local", num_cpus=WORKERS, include_dashboard=False, _temp_dir=os.getcwd()):
        return measure(ray.remote(empty).remote, ray.get)


if __name__ == "__main__":
    sys.argv[1:] = map(os.path.abspath, sys.argv[1:])
    with tempfile.TemporaryDirectory(prefix="calls-", ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        print(*by_tidegate(), *by_dask(), *by_ray())
