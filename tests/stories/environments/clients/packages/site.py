"""Makes the indexes and channels of a site in the folder that is its argument, prints a port, and serves the folder there."""

import functools
import hashlib
import http.server
import io
import json
import os
import pathlib
import sys
import tarfile
import zipfile

os.chdir(sys.argv[1])


def wheel(index, name, version, needs=()):
    """Adds a package with a module, and a program that prints the version of `lib`."""
    about = f"{name}-{version}.dist-info"
    requires = "".join(f"Requires-Dist: {one}\n" for one in needs)
    files = {
        f"{name}.py": f"VERSION = {version!r}\ndef main():\n    import lib\n    print(lib.VERSION)\n",
        f"{about}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{requires}",
        f"{about}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{about}/entry_points.txt": f"[console_scripts]\n{name}-run = {name}:main\n",
    }
    files[f"{about}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{about}/RECORD"])
    pathlib.Path(index, name).mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(f"{index}/{name}/{name}-{version}-py3-none-any.whl", "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)


def channel(folder, *packages):
    """Makes a channel of packages, each with its name, version, dependencies and programs."""
    found = {}
    pathlib.Path(folder, "noarch").mkdir(parents=True)
    for name, version, needs, files in packages:
        index = {"name": name, "version": version, "build": "0", "build_number": 0, "depends": needs, "subdir": "noarch"}
        file = pathlib.Path(folder, "noarch", f"{name}-{version}-0.tar.bz2")
        with tarfile.open(file, "w:bz2") as archive:
            for path, text in (files | {"info/index.json": json.dumps(index), "info/files": "\n".join(files)}).items():
                entry = tarfile.TarInfo(path)
                entry.size = len(text)
                entry.mode = 0o755
                archive.addfile(entry, io.BytesIO(text.encode()))
        found[file.name] = index | {"size": file.stat().st_size, "sha256": hashlib.sha256(file.read_bytes()).hexdigest()}
    pathlib.Path(folder, "noarch/repodata.json").write_text(json.dumps({"packages": found}))


for version in ["1", "2", "3", "4rc1"]:
    wheel("main", "lib", version)
wheel("main", "app", "1", ["lib"])
wheel("main", "tensors", "9")
wheel("second", "lib", "0.5")
wheel("second", "tensors", "5+cu1")
wheel("vendor", "fast", "1")
python = {"bin/python": f'#!/bin/sh\nexec {os.path.realpath(sys.executable)} "$@"\n'}
version = "%d.%d" % sys.version_info[:2]
channel("usual", ("base", "1", [], {}), ("base", "2", [], {}), ("pip", "1", [], {}), ("python", version, [], python))
channel("own", ("model", "1", ["base"], {}))

handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=".")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
print(server.server_port, flush=True)
server.serve_forever()
