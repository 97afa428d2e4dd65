#!/usr/bin/env bash
# Fails unless a tag names the version that this commit builds: packaging/check-tag.sh TAG
set -euo pipefail
cd "$(dirname "$0")/.."

tag=${1:?name the tag, such as v1.2.3}
# The program, the wheels and the Debian package all take their version from this line.
version=$(sed -n '/^\[workspace\.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
if [ "$tag" != "v$version" ]; then
  echo "the tag is $tag, but Cargo.toml has the version $version: tag this commit as v$version, or change the version first" >&2
  exit 1
fi
