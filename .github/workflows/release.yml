# Builds the wheel, the Debian package and the program. For a tag it also drafts a release, which a maintainer publishes.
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
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist

  draft:
    if: github.ref_type == 'tag'
    needs: [test, build]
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
