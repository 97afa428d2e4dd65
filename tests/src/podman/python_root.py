"""Copies this Python, with pip and the libraries that it needs, into the folder that is the argument: the files of an image."""

import pathlib
import re
import shutil
import ssl
import subprocess
import sys
import sysconfig

import pip

root = pathlib.Path(sys.argv[1])
library = pathlib.Path(sysconfig.get_path("stdlib"))
program = pathlib.Path(sys.executable).resolve()


def inside(path):
    """Returns the same path in the image, whose folder exists then."""
    copy = root / pathlib.Path(path).relative_to("/")
    copy.parent.mkdir(parents=True, exist_ok=True)
    return copy


unused = ["test", "site-packages", "__pycache__", "config-*", "idlelib", "tkinter", "_tkinter*", "lib2to3", "ensurepip"]
shutil.copytree(library, inside(library), ignore=shutil.ignore_patterns(*unused))
shutil.copytree(pathlib.Path(pip.__file__).parent, inside(library / "pip"), ignore=shutil.ignore_patterns("__pycache__"))
inside(library / "EXTERNALLY-MANAGED").unlink(missing_ok=True)
modules = [library / path.relative_to(inside(library)) for path in inside(library).glob("lib-dynload/*.so")]
linked = subprocess.run(["ldd", program, *modules], capture_output=True, text=True, check=True).stdout
files = {pathlib.Path(path) for path in re.findall(r"(/\S+) \(0x", linked)}
libc = next(path for path in files if path.name.startswith("libc.so"))
# Wheels expect these on every Linux.
files |= {libc.with_name(name) for name in ["libpthread.so.0", "libdl.so.2", "librt.so.1", "libresolv.so.2", "libgcc_s.so.1"]}
# pip in the image uses the index that this machine is set up for.
files |= {pathlib.Path(path) for path in ["/etc/pip.conf", "/etc/ssl/certs/ca-certificates.crt"]}
files |= {program, pathlib.Path(ssl.get_default_verify_paths().openssl_cafile)}
for file in files:
    if file.is_file():
        shutil.copy(file, inside(file))
for name in ["python", "python3"]:
    inside(f"/bin/{name}").symlink_to(program)
inside("/bin/pip").write_text('#!/bin/sh\nexec python -m pip "$@"\n')
inside("/bin/pip").chmod(0o755)
