"""The Python index of a mock cloud's VMs. It packs what this Python has installed, so no test asks an outside host."""

import functools
import io
import zipfile
from importlib import metadata

# The real PyTorch has gigabytes, and would find no GPU here. tests/trainers runs the same training with it.
MOCKS = {
    "numpy": "",
    "torch": """
import os, pathlib, sys, unittest.mock
torch = sys.modules["torch"] = unittest.mock.MagicMock()
torch.cuda.is_available = lambda: bool(os.environ.get("CUDA_VISIBLE_DEVICES"))
torch.save = lambda _, path: pathlib.Path(path).write_text("weights")
""",
}
INSTALLED = ["packaging", "pip", "uv", "py-spy"]


def release(name: str) -> str:
    return f"{name.replace('-', '_')}-{'1.0' if name in MOCKS else metadata.version(name)}"


@functools.cache
def wheel(name: str) -> bytes:
    content = io.BytesIO()
    info = f"{release(name)}.dist-info"
    with zipfile.ZipFile(content, "w") as archive:
        if name in MOCKS:
            archive.writestr(f"{name}.py", MOCKS[name])
        for file in [] if name in MOCKS else metadata.files(name) or []:
            if file.parts[0] == name and file.suffix != ".pyc":
                archive.writestr(str(file), file.read_binary())
            elif name in ("uv", "py-spy") and file.parent.name == "bin":
                archive.writestr(f"{release(name)}.data/scripts/{file.name}", file.read_binary())
        archive.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {release(name).split('-')[1]}\n")
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{info}/RECORD", "".join(f"{path},,\n" for path in [*archive.namelist(), f"{info}/RECORD"]))
    return content.getvalue()


def respond(path: str) -> tuple[int, dict[str, str], bytes]:
    """Answers `/simple/NAME/` and `/simple/NAME/WHEEL`."""
    name = path.split("/")[2]
    if name not in [*MOCKS, *INSTALLED]:
        return 404, {}, b""
    if path.endswith(".whl"):
        return 200, {}, wheel(name)
    file = f"{release(name)}-py3-none-any.whl"
    return 200, {"Content-Type": "text/html"}, f'<!DOCTYPE html><a href="{file}">{file}</a>'.encode()
