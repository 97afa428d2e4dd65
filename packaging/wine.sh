#!/usr/bin/env bash
# Runs a program for Windows under Wine, without Wine's own messages: `wine.sh PROGRAM.exe ARGUMENT...`.
# Wine keeps its files in WINEPREFIX, by default ~/.wine.
set -euo pipefail

export WINEDEBUG=${WINEDEBUG:--all} WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe=' LC_ALL=C.UTF-8
# Debian's `wine` is a script that asks for the 32-bit libraries at each start.
wine=/usr/lib/wine/wine64
[ -x $wine ] || wine=wine
system=${WINEPREFIX:-$HOME/.wine}/drive_c/windows/system32
[ -d "$system" ] || $wine wineboot --init </dev/null >/dev/null 2>&1

# Rust's standard library gets random numbers from a function that Wine 8 has only under its older name.
if [ ! -e "$system/bcryptprimitives.dll" ]; then
  x86_64-w64-mingw32-gcc -shared -x c -o "$system/bcryptprimitives.dll" - -ladvapi32 <<'SOURCE'
unsigned char SystemFunction036(void *data, unsigned long size);
int ProcessPrng(void *data, unsigned long long size) { return SystemFunction036(data, size); }
SOURCE
fi
exec $wine "$@"
