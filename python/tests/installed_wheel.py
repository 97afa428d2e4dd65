"""The wheel in `WHEEL`, installed in each way that pip has, without Rust. `make test-wheel` runs this."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import OUTSIDE, blocks


@pytest.mark.parametrize("way", ["venv", "user", "target", "system-site-packages"])
def test_the_package_finds_its_program_and_the_first_example_runs(way, tmp_path):
    wheel = OUTSIDE["WHEEL"]
    assert "manylinux_2_28" in wheel
    python = str(tmp_path / "venv/bin/python")
    sees_system = ["--system-site-packages"] if way in ("user", "system-site-packages") else []
    subprocess.check_call([sys.executable, "-m", "venv", *sees_system, tmp_path / "venv"])
    places = {"PYTHONUSERBASE": str(tmp_path / "user"), "PYTHONPATH": str(tmp_path / "target")}
    # The last way installs beside the environment, which only sees the package.
    options = {"venv": [], "target": ["--target", places["PYTHONPATH"]]}.get(way, ["--user"])
    subprocess.check_call([python, "-m", "pip", "install", "--quiet", *options, wheel], env=OUTSIDE | places)
    if way == "system-site-packages":
        subprocess.check_call([sys.executable, "-m", "venv", "--without-pip", *sees_system, tmp_path / "other"])
        python = str(tmp_path / "other/bin/python")

    def printed(*arguments):
        return subprocess.check_output([python, *arguments], env={"PATH": os.defpath, "HOME": str(tmp_path), **places}, text=True)

    command = Path(printed("-c", "import tidegate; print(tidegate.program())").strip())
    assert command.is_relative_to(tmp_path) and command.parent.name == "bin"
    full = command.parents[1] / "libexec/tidegate/tidegate"
    assert command.stat().st_size < full.stat().st_size
    assert printed("-m", "tidegate", "--version") == subprocess.check_output([full, "--version"], text=True)
    page = "guides/python.md"
    assert printed("-c", blocks(page, "python")[0]).strip() == blocks(page, "printed")[0].strip()
