# Builds the wheels, the Debian package and the programs. For a tag it also drafts a release, which a maintainer publishes.
name: release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: github.ref_type == 'tag'
        run: packaging/check-tag.sh "$GITHUB_REF_NAME"

  test:
    needs: version
    uses: ./.github/workflows/test.yml

  build:
    needs: version
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, arch: x86_64}
          - {runner: ubuntu-24.04-arm, arch: aarch64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      options: --init
    env:
      PROGRAM: target/${{ matrix.arch }}-unknown-linux-gnu/dist/tidegate
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      # The wheel's programs need only glibc 2.28, so the package and the archive take them too.
      - run: make test-wheel && strip --strip-debug "$PROGRAM" && make deb
      - run: |
          mkdir dist && cp target/wheels/*.whl target/*.deb dist
          install -D "$PROGRAM-client" archive/bin/tidegate
          install -D "$PROGRAM" archive/libexec/tidegate/tidegate
          tar -czf dist/tidegate-${{ matrix.arch }}-linux.tar.gz LICENSE-* -C archive bin libexec
      - name: Test and pack the client alone, for login nodes
        run: |
          TIDEGATE_BIN="$PWD/$PROGRAM" TIDEGATE_CLIENT_BIN="$PROGRAM-client" target/tools/python/bin/pytest tests/laptop
          tar -czf dist/tidegate-client-${{ matrix.arch }}-linux.tar.gz LICENSE-* -C archive/bin tidegate
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.arch }}
          path: dist

  laptop:
    needs: version
    strategy:
      matrix:
        include:
          - {runner: macos-15, program: tidegate-client}
          - {runner: macos-15-intel, program: tidegate-client}
          # Not every Windows has Visual C++'s runtime library.
          - {runner: windows-2025, program: tidegate-client.exe, flags: -Ctarget-feature=+crt-static}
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: '3.12'
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo build --release --locked -p tidegate-front
      - run: python packaging/client_wheel.py dist --program "$TIDEGATE_CLIENT_BIN"
      # These runners can start no server, so they upload to a mock and read its log. `make test-laptop` uses a real one.
      - run: |
          python -m pip install pytest dist/*.whl
          tidegate --version
          LAPTOP_WHEEL=$(echo dist/*.whl) python -m pytest tests/laptop/test_alone.py
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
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
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          merge-multiple: true
      - run: |
          sha256sum tidegate* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' tidegate* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
