#!/usr/bin/env bash
# Runs cargo on Linux for Windows or macOS, and installs what that needs in target/tools. Releases are built on those systems.
#
#   packaging/cross.sh x86_64-pc-windows-gnu build -p tidegate-front
#   packaging/cross.sh aarch64-apple-darwin clippy -p tidegate-front -- -D warnings
set -euo pipefail

if [ $# -lt 2 ]; then
  echo "usage: cross.sh x86_64-pc-windows-gnu|aarch64-apple-darwin CARGO_COMMAND [ARGUMENT...]" >&2
  exit 2
fi
target=$1 command=$2
shift 2
root=$(cd "$(dirname "$0")/.." && pwd)
tools=${TOOLS:-${CARGO_TARGET_DIR:-$root/target}/tools}
version=$(rustc --version | cut -d ' ' -f 2)
cross=$tools/cross-$version
flags=()

# Compiles the standard library into a sysroot of its own, from conda-forge's copy of the sources.
build_standard_library() {
  local library=$cross/source/lib/rustlib/src/rust/library built=$cross/build/$target/release/build
  local into=$cross/lib/rustlib/$target/lib
  [ ! -e "$into/installed" ] || return 0
  if ! command -v micromamba >/dev/null; then
    echo "the standard library for $target is missing: run \`rustup target add $target\`, or install micromamba" >&2
    exit 1
  fi
  [ -d "$library" ] ||
    micromamba create --quiet --yes --no-deps --prefix "$cross/source" --override-channels --channel conda-forge "rust-src=$version"
  mkdir -p "$into"
  RUSTC_BOOTSTRAP=1 RUSTFLAGS='-Zforce-unstable-if-unmarked --cap-lints allow' CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
    cargo rustc --locked --release --lib --crate-type rlib --target "$target" \
    --manifest-path "$library/Cargo.toml" --target-dir "$cross/build" -p std --features panic-unwind
  cp "$built"/*/*/out/*.{rlib,rmeta} "$into"
  if [[ $target == *-windows-gnu ]]; then
    for name in rsbegin rsend; do
      RUSTC_BOOTSTRAP=1 rustc --target "$target" --emit obj --cap-lints allow -o "$into/$name.o" "$library/rtstartup/$name.rs"
    done
  fi
  touch "$into/installed"
}

# Apple's SDK may not be copied to Linux. zig has the headers and symbols of the C library, and macos-sdk/ declares the rest.
prepare_macos() {
  local zig sdk=$root/packaging/macos-sdk
  make --silent --no-print-directory -C "$root" TOOLS="$tools" "$tools/zig/installed"
  zig=$(echo "$tools"/zig/lib/python*/site-packages/ziglang)
  mkdir -p "$cross/macos"
  # Rust's linker refuses a file that names this newer architecture, so it gets the name of another unused one.
  sed 's/arm64e\.x1-/i386-/g' "$zig/lib/libc/darwin/libSystem.tbd" >"$cross/macos/libSystem.tbd"
  for name in c m iconv; do ln -sf libSystem.tbd "$cross/macos/lib$name.tbd"; done
  export SDKROOT=$sdk CRATE_CC_NO_DEFAULTS=1 ZIG_GLOBAL_CACHE_DIR=$cross/zig-cache
  export CC_aarch64_apple_darwin="$zig/zig cc -target aarch64-macos.11.0 -O2" AR_aarch64_apple_darwin="$zig/zig ar"
  flags+=(-Clinker=rust-lld -Clink-arg=--error-limit=0 "-Lnative=$cross/macos")
}

case $target in
  x86_64-pc-windows-gnu) "$root/.ci/needs" windows ;;
  aarch64-apple-darwin) prepare_macos ;;
  *) echo "cross.sh: the target is x86_64-pc-windows-gnu or aarch64-apple-darwin, not $target" >&2; exit 2 ;;
esac
if [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
  build_standard_library
  flags+=("--sysroot=$cross")
fi

# With `--target`, cargo does not give these flags to build scripts and macros, so those of other builds stay fresh.
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") exec cargo "$command" --target "$target" "$@"
