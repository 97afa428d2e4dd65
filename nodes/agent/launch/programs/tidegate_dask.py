"""A Dask cluster for one run, with mutual TLS: the scheduler on the first instance, and a worker for each core of all."""

import importlib.util
import os
import sys

from tidegate_cluster import CA, IDENTITY, Instance, fail, format_url_host


def find_first_files(paths: "list[str]") -> "list[str]":
    """Returns one file at or below each of the paths that have any."""
    found = []
    for path in paths:
        below = (os.path.join(directory, name) for directory, _, names in os.walk(path) for name in names)
        found.append(path if os.path.isfile(path) else next(below, ""))
    return [path for path in found if path]


def check_outputs(scheduler: str) -> None:
    """Fails if a task on another machine has written to the path of an output of this instance, where nothing collects it."""
    paths = [path for name, path in os.environ.items() if name.startswith("AZURE_ML_OUTPUT_")]
    if not paths:
        return
    try:
        with importlib.import_module("distributed").Client(scheduler) as client:
            of_workers = client.run(find_first_files, paths)
    except OSError as error:
        fail(f"cannot ask the workers for the files that tasks have written: {error}")
    for files in of_workers.values():
        for path in files:
            if not os.path.lexists(path):
                fail(f"a task has written {path} on another machine, where it is lost; let tasks write under $AZURE_ML_OUTPUT_name")


def main() -> None:
    instance = Instance("dask")
    if not importlib.util.find_spec("distributed"):
        fail("the run's environment has no Dask; add `dask[distributed]` to its packages")
    scheduler = f"tls://{format_url_host(instance.addresses[0])}:{instance.port}"
    settings = {"COMM__REQUIRE_ENCRYPTION": "True", "COMM__TLS__CA_FILE": str(CA)}
    settings.update({f"COMM__TLS__{role}__CERT": str(IDENTITY) for role in ("SCHEDULER", "WORKER", "CLIENT")})
    # Their HTTP servers ask for no certificate, and cannot be turned off.
    settings.update({f"{role}__HTTP__ROUTES": "[]" for role in ("SCHEDULER", "WORKER")})
    os.environ.update({f"DASK_DISTRIBUTED__{key}": value for key, value in settings.items()}, DASK_SCHEDULER_ADDRESS=scheduler)

    def command(role: str, *more: str) -> "list[str]":
        place = [
            "--protocol=tls",
            f"--host={format_url_host(instance.address)}",
            "--no-dashboard",
            "--dashboard-address=127.0.0.1:0",
        ]
        return [sys.executable, "-m", f"distributed.cli.dask_{role}", *place, *more]

    if instance.number == 0:
        instance.start("scheduler", command("scheduler", f"--port={instance.port}"))
    instance.wait_for_port(instance.port)
    share = [f"--nworkers={instance.cores}", "--nthreads=1", f"--memory-limit={instance.memory_mib // instance.cores}MiB"]
    instance.start(f"worker-{instance.number}", command("worker", scheduler, *share), restarts=3)
    try:
        instance.run()
    except SystemExit as end:
        if end.code == 0 and len(instance.addresses) > 1:
            check_outputs(scheduler)
        raise


if __name__ == "__main__":
    main()
