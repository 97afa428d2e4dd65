"""Builds a wheel of the Python package without the server: `client_wheel.py DIRECTORY [--program CLIENT]`.

With the client program, the wheel is for that program's system. Without it, the wheel is pure Python, and installs anywhere.
"""

import argparse
import base64
import hashlib
import re
import stat
import struct
import zipfile
from pathlib import Path

ROOT = Path(__file__).parents[1]
#: Only servers and nodes use these dependencies.
OF_SERVERS = ("py-spy", "uv")


def read_value(text: str, key: str) -> str:
    """The first text with this key in a TOML file. Python 3.10 has no `tomllib`."""
    value: str = re.findall(rf'(?m)^{key} = "(.*)"$', text)[0]
    return value


def detect_platform(program: bytes) -> str:
    """Returns the wheel tag for a program's format and processor. The versions of macOS are the oldest that Rust supports."""
    if program.startswith(b"MZ"):
        header = struct.unpack_from("<I", program, 0x3C)[0]
        machine, tags = struct.unpack_from("<H", program, header + 4)[0], {0x8664: "win_amd64", 0xAA64: "win_arm64"}
    elif program.startswith(b"\xcf\xfa\xed\xfe"):
        machine, tags = struct.unpack_from("<I", program, 4)[0], {0x1000007: "macosx_10_12_x86_64", 0x100000C: "macosx_11_0_arm64"}
    elif program.startswith(b"\x7fELF"):
        # Package indexes refuse these tags, so such a wheel never takes the place of the one with the full program.
        machine, tags = struct.unpack_from("<H", program, 18)[0], {62: "linux_x86_64", 183: "linux_aarch64"}
    else:
        raise SystemExit("--program is not a program for Linux, macOS or Windows")
    if machine not in tags:
        raise SystemExit(f"--program is for the processor {machine:#x}; wheels can be built for {', '.join(tags.values())}")
    return tags[machine]


def build_metadata(version: str, has_program: bool) -> str:
    project = (ROOT / "python/pyproject.toml").read_text("utf-8")
    dependencies = re.findall(r'(?m)^  "(.+)",', project.partition("\ndependencies = [")[2].partition("\n]")[0])
    lines = [
        "Metadata-Version: 2.4",
        "Name: tidegate",
        f"Version: {version}",
        f"Summary: The Python client of Tidegate, {'with its command line' if has_program else 'without the program'}",
        f"License-Expression: {read_value(project, 'license')}",
        f"Requires-Python: {read_value(project, 'requires-python')}",
        *(f"Requires-Dist: {line}" for line in dependencies if not line.startswith(OF_SERVERS)),
    ]
    return "\n".join(lines) + "\n"


def build_wheel(directory: Path, program: Path | None) -> Path:
    version = read_value((ROOT / "Cargo.toml").read_text("utf-8"), "version")
    source, info = ROOT / "python", f"tidegate-{version}.dist-info"
    paths = [*(source / "tidegate").rglob("*.py"), source / "tidegate/py.typed"]
    files = {path.relative_to(source).as_posix(): path.read_bytes() for path in sorted(paths)}
    files |= {f"{info}/licenses/{path.name}": path.read_bytes() for path in sorted(source.glob("LICENSE-*"))}
    tag, scripts = "py3-none-any", f"tidegate-{version}.data/scripts/"
    if program:
        content = program.read_bytes()
        tag = f"py3-none-{detect_platform(content)}"
        files[scripts + ("tidegate.exe" if "-win_" in tag else "tidegate")] = content
    files[f"{info}/METADATA"] = build_metadata(version, bool(program)).encode()
    is_pure = "false" if program else "true"
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: client_wheel.py\nRoot-Is-Purelib: {is_pure}\nTag: {tag}\n".encode()
    record = ""
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{name},sha256={digest},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    directory.mkdir(parents=True, exist_ok=True)
    wheel = directory / f"tidegate-{version}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name.startswith(scripts) else 0o644)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="where to write the wheel")
    parser.add_argument("--program", type=Path, help="the result of `cargo build --release -p tidegate-front`")
    print(build_wheel(**vars(parser.parse_args())))
