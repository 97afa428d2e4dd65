# Builds the wheels, the Debian package and the programs. For a tag it also drafts a release, which a maintainer publishes.
name: release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, arch: x86_64}
          - {runner: ubuntu-24.04-arm, arch: aarch64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --init
    env:
      PROGRAM: target/${{ matrix.arch }}-unknown-linux-gnu/dist/tidegate
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      # The wheel's program needs only glibc 2.28, so the package and the archive take it too.
      - run: make test-wheel && strip --strip-debug "$PROGRAM" && make deb
      - run: |
          mkdir dist && cp target/wheels/*.whl target/*.deb dist
          tar -czf dist/tidegate-${{ matrix.arch }}-linux.tar.gz LICENSE-* -C "$(dirname "$PROGRAM")" tidegate
      - name: Build the client for login nodes
        run: |
          make client-portable
          client=target/${{ matrix.arch }}-unknown-linux-gnu/release
          strip --strip-debug "$client/tidegate"
          TIDEGATE_BIN="$PWD/$PROGRAM" TIDEGATE_CLIENT_BIN="$client/tidegate" target/tools/python/bin/pytest tests/laptop
          tar -czf dist/tidegate-client-${{ matrix.arch }}-linux.tar.gz LICENSE-* -C "$client" tidegate
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist

  laptop:
    strategy:
      matrix:
        include:
          - {runner: macos-15, program: tidegate}
          - {runner: macos-15-intel, program: tidegate}
          # Not every Windows has Visual C++'s runtime library.
          - {runner: windows-2025, program: tidegate.exe, flags: -Ctarget-feature=+crt-static}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    env:
      RUSTFLAGS: ${{ matrix.flags }}
      TIDEGATE_CLIENT_BIN: target/release/${{ matrix.program }}
    steps:
      # The program embeds scripts that run on Linux, and python/ links to the licences.
      - run: git config --global core.autocrlf false && git config --global core.symlinks true
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: '3.12'
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: cargo build --release --locked -p tidegate --no-default-features
      - run: python packaging/client_wheel.py dist --program "$TIDEGATE_CLIENT_BIN"
      # These runners can start no server, so they upload to a mock and read its log. `make test-laptop` uses a real one.
      - run: |
          python -m pip install pytest dist/*.whl
          tidegate --version
          LAPTOP_WHEEL=$(echo dist/*.whl) python -m pytest tests/laptop/test_alone.py
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist

  draft:
    if: github.ref_type == 'tag'
    needs: [test, build, laptop]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: |
          sha256sum tidegate* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' tidegate* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
