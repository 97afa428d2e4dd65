#!/usr/bin/env bash
# Lints the client for this system, and checks that it links no part of the server. It also runs on macOS and Windows.
set -euo pipefail

client=(--locked -p tidegate-front)
crates=$(cargo tree "${client[@]}" --edges normal --prefix none)
if grep -E '^(libsqlite3-sys|rusqlite|raft|tidegate-(controller|gateway|planner|scheduler|server|sim|worker)) ' <<<"$crates"; then
  echo "the client depends on these crates of the server; \`cargo tree ${client[*]} --invert CRATE\` shows why" >&2
  exit 1
fi
cargo clippy "${client[@]}" -- -D warnings
