"""Builds the wheel of the Python client without the program, which installs on any system: `client_wheel.py DIRECTORY`."""

import base64
import hashlib
import re
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).parents[1]
#: Only servers and nodes use these dependencies.
OF_SERVERS = ("py-spy", "uv")


def read_value(text: str, key: str) -> str:
    """The first text with this key in a TOML file. Python 3.10 has no `tomllib`."""
    value: str = re.findall(rf'(?m)^{key} = "(.*)"$', text)[0]
    return value


def build_metadata(version: str) -> str:
    project = (ROOT / "python/pyproject.toml").read_text()
    dependencies = re.findall(r'(?m)^  "(.+)",', project.partition("\ndependencies = [")[2].partition("\n]")[0])
    lines = [
        "Metadata-Version: 2.4",
        "Name: tidegate",
        f"Version: {version}",
        "Summary: The Python client of Tidegate, without the program",
        f"License-Expression: {read_value(project, 'license')}",
        f"Requires-Python: {read_value(project, 'requires-python')}",
        *(f"Requires-Dist: {line}" for line in dependencies if not line.startswith(OF_SERVERS)),
    ]
    return "\n".join(lines) + "\n"


def build_wheel(directory: Path) -> Path:
    version = read_value((ROOT / "Cargo.toml").read_text(), "version")
    source, info = ROOT / "python", f"tidegate-{version}.dist-info"
    paths = [*(source / "tidegate").rglob("*.py"), source / "tidegate/py.typed"]
    files = {path.relative_to(source).as_posix(): path.read_bytes() for path in sorted(paths)}
    files |= {f"{info}/licenses/{path.name}": path.read_bytes() for path in sorted(source.glob("LICENSE-*"))}
    files[f"{info}/METADATA"] = build_metadata(version).encode()
    files[f"{info}/WHEEL"] = b"Wheel-Version: 1.0\nGenerator: client_wheel.py\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    record = ""
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{name},sha256={digest},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    directory.mkdir(parents=True, exist_ok=True)
    wheel = directory / f"tidegate-{version}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return wheel


if __name__ == "__main__":
    print(build_wheel(Path(sys.argv[1])))
