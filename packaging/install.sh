#!/usr/bin/env bash
# Installs a program with its man pages, completions and systemd units, or removes them all:
#   packaging/install.sh PREFIX PROGRAM
#   packaging/install.sh PREFIX --remove
# With DESTDIR, everything is below that folder, as a package needs it.
set -euo pipefail
umask 022

if [[ $1 != /* || $1 == *[[:space:]]* ]]; then
  echo "PREFIX must be an absolute path without blanks, not '$1'" >&2
  exit 2
fi
prefix=${1%/}
root=${DESTDIR:-}$prefix
program=$root/bin/tidegate
man=$root/share/man/man1
units=$root/lib/systemd/system
declare -A completions=(
  [bash]=$root/share/bash-completion/completions/tidegate
  [fish]=$root/share/fish/vendor_completions.d/tidegate.fish
  [zsh]=$root/share/zsh/site-functions/_tidegate
)

if [ "$2" = --remove ]; then
  rm -f "$program" "$man"/tidegate{,-*}.1 "${completions[@]}" "$root"/share/tidegate/{alerts.yml,dashboard.json,gpu-dashboard.json,nginx.conf}
  for unit in "$(dirname "$0")"/*.service; do rm -f "$units/${unit##*/}"; done
  exit
fi

# A running server starts nodes with this file, so a half-written one must never have its name.
mkdir -p "$root/bin"
install -m 755 "$2" "$program.new"
mv -f "$program.new" "$program"

# An earlier version may have had other commands.
rm -f "$man"/tidegate{,-*}.1
"$program" man "$man"
for shell in "${!completions[@]}"; do
  mkdir -p "$(dirname "${completions[$shell]}")"
  "$program" completions "$shell" >"${completions[$shell]}"
done

install -D -m 644 -t "$root/share/tidegate" "$(dirname "$0")"/{monitoring,proxy}/*

mkdir -p "$units"
for unit in "$(dirname "$0")"/*.service; do
  text=$(<"$unit")
  printf '%s\n' "${text//'/usr/local/bin/'/"$prefix/bin/"}" >"$units/${unit##*/}"
done
