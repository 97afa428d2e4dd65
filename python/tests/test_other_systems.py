"""The package without the system calls that macOS or Windows lack. tests/laptop has the tests with a real Python for Windows."""

import struct
import subprocess
import sys

import pytest
from conftest import REPOSITORY


def test_runs_and_functions_need_no_call_that_only_linux_has(client, bare_python):
    script = f"""
import os, asyncio, httpx, random, select, concurrent.futures.thread
del os.register_at_fork, os.openpty, os.eventfd, select.poll
import tidegate
client = tidegate.Client()
print(client.submit("true").wait(progress=False)["state"])
try:
    client.submit("true", pool="missing")
except tidegate.Refused as error:
    print("missing" in str(error))
with tidegate.Executor(max_workers=1, pool="functions", python={bare_python!r}) as executor:
    print(executor.submit(abs, -1).result(), executor.submit(len, bytes(8 << 20)).result())
"""
    printed = subprocess.check_output([sys.executable, "-c", script], env=client._link._environment | client.variables(), text=True)
    assert printed.split() == ["Completed", "True", "1", str(8 << 20)]


@pytest.mark.parametrize(
    ("header", "tag", "name"),
    [
        (b"MZ".ljust(0x3C) + struct.pack("<I4sH", 0x40, b"PE", 0x8664), "win_amd64", "tidegate.exe"),
        (struct.pack("<II", 0xFEEDFACF, 0x100000C), "macosx_11_0_arm64", "tidegate"),
        (struct.pack("<II", 0xFEEDFACF, 0x1000007), "macosx_10_12_x86_64", "tidegate"),
    ],
    ids=["windows", "apple-silicon", "intel-mac"],
)
def test_pip_accepts_a_wheel_with_the_client_only_for_its_system(header, tag, name, folder):
    (folder / "client").write_bytes(header)
    build = [sys.executable, REPOSITORY / "packaging/client_wheel.py", folder, "--program=client"]
    wheel = subprocess.check_output(build, text=True).strip()
    install = [sys.executable, "-m", "pip", "install", "--no-index", "--no-deps", "--no-compile", "--target=got", wheel]
    assert "not a supported wheel" in subprocess.run(install, capture_output=True, text=True, check=False).stderr
    subprocess.check_call([*install, f"--platform={tag}"])
    program = folder / "got/bin" / name
    assert program.read_bytes() == header and program.stat().st_mode & 0o100
