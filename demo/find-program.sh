#!/usr/bin/env bash
# Prints the path of a prebuilt tidegate of this version for the demo: the argument, or else the installed program.
# Prints nothing if there is none.
set -euo pipefail
cd "$(dirname "$0")/.."
version="tidegate $(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)"

if [ -n "${1:-}" ]; then
  program=$(command -v "$1") || { echo "there is no program $1" >&2; exit 1; }
  found=$("$program" --version)
  if [ "${found% (*}" != "$version" ]; then
    echo "$program is $found, but the demo needs $version; without PROGRAM, it is built" >&2
    exit 1
  fi
else
  program=$(command -v tidegate) || exit 0
  found=$("$program" --version) || exit 0
  commit=$(sed -n 's/.*(\(.*\))$/\1/p' <<<"$found")
  # The number stays the same between releases, so a checkout also compares its sources with those of the program's commit.
  if [ "${found% (*}" != "$version" ] ||
    { [ -e .git ] && [ -n "$commit" ] && ! git diff --quiet "$commit" -- nodes scheduler sim transport 2>/dev/null; }; then
    echo "$program is another version, $found; building this one" >&2
    exit 0
  fi
fi
echo "The demo uses $program, $found." >&2
echo "$program"
