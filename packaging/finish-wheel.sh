#!/usr/bin/env bash
# Puts the client in front of the full program in maturin's wheel: packaging/finish-wheel.sh WHEEL CLIENT
# It needs the program `wheel`.
set -euo pipefail
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

wheel unpack --dest "$work" "$1"
files=$(echo "$work"/tidegate-*/*.data)
# Installers put `data` into the directory above that of the scripts.
full=$files/data/libexec/tidegate/tidegate
install -D -m 755 "$files/scripts/tidegate" "$full"
install -m 755 "$2" "$files/scripts/tidegate"
# zig's linker keeps either 5 MB of debug information or no function names at all, so the first is removed afterwards.
strip --strip-debug "$full"
wheel pack --dest-dir "$(dirname "$1")" "$work"/tidegate-*/
