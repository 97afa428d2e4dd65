"""The user data under Debian's real cloud-init and systemd. `make soak-cloud-init` runs this in an empty network namespace."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

MIRROR = r"printf '[global]\nindex-url = http://10.79.0.1/simple\ntrusted-host = 10.79.0.1\n' >/etc/pip.conf"
TRAIN = """
import numpy
inputs = numpy.linspace(-1, 1, 100)
weight = 0.0
for _ in range(200):
    weight -= 0.5 * numpy.mean((weight - 3) * inputs**2)
print(f"weight {weight:.3f}")
"""


@dataclass
class Cluster:
    home: Path

    def command(self, line: str) -> list[str]:
        return ["env", "-i", f"HOME={self.home}", "PATH=/usr/sbin:/usr/bin", os.environ["TIDEGATE_BIN"], *line.split()]

    def run(self, line: str, exit_code: int = 0) -> str:
        ended = subprocess.run(self.command(line), cwd=self.home / "code", capture_output=True, text=True, timeout=900, check=False)
        print(f"$ tidegate {line}\n{ended.stderr}{ended.stdout}")
        assert ended.returncode == exit_code
        return ended.stdout + ended.stderr

    def pool(self, name: str, setup: str) -> None:
        pool = {"type": "amlcompute", "name": name, "size": "small", "tidegate": {"provider": "guests", "setup": setup}}
        (self.home / "pool.json").write_text(json.dumps(pool))
        self.run("pool apply ../pool.json")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    assert not Path("/proc/net/route").read_text().splitlines()[1:], "the guests must have no way out: use `make soak-cloud-init`"
    for line in ("link set lo up", "link add guests type bridge", "address add 10.79.0.1/24 dev guests", "link set guests up"):
        subprocess.run(["ip", *line.split()], check=True)
    home = tmp_path_factory.mktemp("home")
    image = Path(os.environ["CLOUD_IMAGE"]).resolve()
    (home / "code").mkdir()
    program = [sys.executable, str(Path(__file__).with_name("provider.py")), str(image / "disk.ext4"), str(home)]
    (home / "server.toml").write_text(f"[providers.guests]\nkind = 'command'\nprogram = {program}\npoll = 2\nmax_monthly_cost = 'none'\n")
    cluster = Cluster(home)
    mirror = subprocess.Popen([sys.executable, "-m", "http.server", "--bind", "10.79.0.1", "80"], cwd=image / "mirror")
    server = subprocess.Popen(cluster.command("up --config server.toml --http 10.79.0.1:8770"), cwd=home)
    while not any(home.glob(".config/tidegate/**/*.json")):
        assert server.poll() is None
        time.sleep(0.1)
    yield cluster
    cluster.run("down --force")
    server.wait()
    mirror.terminate()


def test_a_plain_image_joins_builds_an_environment_and_trains(cluster: Cluster) -> None:
    cluster.pool("plain", f'set -u; [ "$HOME $USER" = "/root root" ]; {MIRROR}')
    (cluster.home / "code/requirements.txt").write_text("numpy\n")
    (cluster.home / "code/train.py").write_text(TRAIN)
    output = cluster.run("submit --pool plain --environment requirements.txt --stream -- python train.py")
    assert "this VM has no uv yet" in output and "weight 3.000" in output
    assert "DataSourceNoCloud" in cluster.run("submit --pool plain --stream -- cat /run/cloud-init/result.json")
    cluster.run("pool delete plain")


def test_a_failed_setup_script_is_reported_after_the_vm_powers_off(cluster: Cluster) -> None:
    cluster.pool("broken", "apt-get install -y rclon")
    failure = cluster.run("provider check guests --vm broken", exit_code=1).split("stopped before it joined")[1]
    assert "E: Unable to locate package rclon | tidegate: the setup script of the pool failed with exit code 100;" in failure
    console = cluster.run(failure.split("`")[1].removeprefix("tidegate "))
    assert "Linux version" in console and "Powering off" in console
