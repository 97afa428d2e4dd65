"""Builds the images of the Kubernetes tests from this machine's own programs, so that no registry is needed."""

import hashlib
import io
import json
import platform
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

PAUSE = "registry.example/pause:1"
#: The image of the supplied template. Its Pods must download the program.
BASE = "docker.io/library/python:3.12-slim"
TIDEGATE = "registry.example/tidegate:1"
PROGRAMS = "sh bash cat chmod cp curl date env grep fallocate head hostname id ln ls mkdir mv printenv rm sha256sum sleep tail touch"
USERS = {"etc/passwd": "root:x:0:0::/root:/bin/sh\ntidegate:x:65532:65532::/tmp:/bin/sh\n", "etc/group": "tidegate:x:65532:\n"}


def add_bytes(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def list_libraries(program: str) -> list[str]:
    return re.findall(r"(/\S+) \(0x", subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout)


def write_base_layer(layer: Path, program: Path) -> None:
    programs = {f"/bin/{name}": shutil.which(name) or name for name in PROGRAMS.split()}
    libraries = {library: library for source in [*programs.values(), str(program)] for library in list_libraries(source)}
    with tarfile.open(layer, "w", dereference=True) as archive:
        for name in "tmp", "var/tmp":
            directory = tarfile.TarInfo(name)
            directory.type = tarfile.DIRTYPE
            directory.mode = 0o1777
            archive.addfile(directory)
        for name, text in USERS.items():
            add_bytes(archive, name, text.encode())
        for path, source in (programs | libraries).items():
            archive.add(source, path)


def write_images(target: Path, program: Path) -> None:
    """Writes all images into one archive in the format of `docker save`."""
    base, own = target.with_name("base.tar"), target.with_name("tidegate.tar")
    write_base_layer(base, program)
    with tarfile.open(own, "w") as archive:
        archive.add(program, "usr/local/bin/tidegate")

    manifest = []
    with tarfile.open(target, "w") as archive:
        digests = {}
        for layer in base, own:
            archive.add(layer, layer.name)
            digests[layer] = "sha256:" + hashlib.sha256(layer.read_bytes()).hexdigest()
            layer.unlink()
        for name, layers in (PAUSE, [base]), (BASE, [base]), (TIDEGATE, [base, own]):
            config = {
                "os": "linux",
                "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
                "config": {"Env": ["PATH=/usr/local/bin:/bin"], "Cmd": ["sleep", "infinity"], "Labels": {"name": name}},
                "rootfs": {"type": "layers", "diff_ids": [digests[layer] for layer in layers]},
            }
            file = f"{len(manifest)}.json"
            add_bytes(archive, file, json.dumps(config).encode())
            manifest.append({"Config": file, "RepoTags": [name], "Layers": [layer.name for layer in layers]})
        add_bytes(archive, "manifest.json", json.dumps(manifest).encode())
