"""Makes small packages in the folder that is its argument: `channel` for conda programs, and `wheels` for pip and uv."""

import hashlib
import io
import json
import pathlib
import sys
import tarfile
import zipfile

place = pathlib.Path(sys.argv[1])


def conda_package(name, version, files):
    """Adds a package to the channel, and returns its entry for the channel's index."""
    index = {"name": name, "version": version, "build": "0", "build_number": 0, "depends": [], "noarch": "generic"}
    paths = [
        {
            "_path": path,
            "path_type": "hardlink",
            "sha256": hashlib.sha256(text.encode()).hexdigest(),
            "size_in_bytes": len(text),
        }
        for path, text in files.items()
    ]
    about = {
        "info/index.json": json.dumps(index),
        "info/files": "\n".join(files),
        "info/paths.json": json.dumps({"paths": paths, "paths_version": 1}),
    }
    package = io.BytesIO()
    with tarfile.open(fileobj=package, mode="w:bz2") as archive:
        for path, text in (files | about).items():
            entry = tarfile.TarInfo(path)
            entry.size = len(text.encode())
            entry.mode = 0o755
            archive.addfile(entry, io.BytesIO(text.encode()))
    content = package.getvalue()
    file = f"{name}-{version}-0.tar.bz2"
    (place / "channel/noarch" / file).write_bytes(content)
    return {file: index | {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content), "subdir": "noarch"}}


def wheel(name, version, text):
    """Adds a wheel with one module."""
    about = f"{name}-{version}.dist-info"
    files = {
        f"{name}.py": text,
        f"{about}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{about}/WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    record = "".join(f"{path},,\n" for path in [*files, f"{about}/RECORD"])
    with zipfile.ZipFile(place / "wheels" / f"{name}-{version}-py3-none-any.whl", "w") as archive:
        for path, text in (files | {f"{about}/RECORD": record}).items():
            archive.writestr(path, text)


for folder in ["channel/noarch", "channel/linux-64", "channel/linux-aarch64", "wheels"]:
    (place / folder).mkdir(parents=True)
packages = conda_package("greeter", "1.2", {"bin/greet": "#!/bin/sh\necho hello from conda\n"})
for folder in (place / "channel").iterdir():
    found = packages if folder.name == "noarch" else {}
    (folder / "repodata.json").write_text(json.dumps({"info": {"subdir": folder.name}, "packages": found}))
wheel("greeting", "1.0", "print('hello from a wheel')\n")
# A conda file may ask for these.
for name in ["pip", "setuptools", "wheel"]:
    wheel(name, "99", "")
