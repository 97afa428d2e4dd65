#!/usr/bin/env bash
# Installs a program with its man pages, completions and systemd units, or removes them all:
#   packaging/install.sh PREFIX PROGRAM
#   packaging/install.sh PREFIX --remove
# PROGRAM is the full program. The build's client, PROGRAM-client, becomes the command in front of it. Without that file, the full
# program is the command itself. PROGRAM may also be the `bin/tidegate` of an archive or of another installation.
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
behind=libexec/tidegate/tidegate
man=$root/share/man/man1
units=$root/lib/systemd/system
declare -A completions=(
  [bash]=$root/share/bash-completion/completions/tidegate
  [fish]=$root/share/fish/vendor_completions.d/tidegate.fish
  [zsh]=$root/share/zsh/site-functions/_tidegate
)

if [ "$2" = --remove ]; then
  rm -f "$program" "$root/$behind" "$man"/tidegate{,-*}.1 "${completions[@]}" "$root"/share/tidegate/{alerts.yml,dashboard.json,gpu-dashboard.json,nginx.conf}
  for unit in "$(dirname "$0")"/*.service; do rm -f "$units/${unit##*/}"; done
  [ ! -d "$root/${behind%/*}" ] || rmdir --ignore-fail-on-non-empty "$root/${behind%/*}"
  exit
fi

full=$(realpath -e "$2")
client=$full-client
if [ -e "${full%/bin/tidegate}/$behind" ]; then
  client=$full
  full=${full%/bin/tidegate}/$behind
fi

# A running server starts nodes with these files, so a half-written one must never have their names.
put() {
  install -D -m 755 "$1" "$2.new"
  mv -f "$2.new" "$2"
}

if [ -e "$client" ]; then
  version=$("$client" --version)
  if [ "${version% client}" != "$("$full" --version)" ]; then
    echo "$client is from another version than $full; build both again, as \`make build\` does" >&2
    exit 1
  fi
  put "$full" "$root/$behind"
  put "$client" "$program"
else
  put "$full" "$program"
  rm -f "$root/$behind"
fi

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
