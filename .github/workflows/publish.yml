# Uploads the wheels of a published release to PyPI. It does nothing until a maintainer sets it up as CONTRIBUTING.md says.
name: publish

on:
  release:
    types: [published]

permissions:
  contents: read

jobs:
  wheels:
    if: vars.PUBLISH_WHEELS == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      contents: read
      # PyPI trusts this workflow's identity, so no token is stored.
      id-token: write
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: '3.12'
      - run: python -m pip install uv==0.13.15
      - run: |
          gh release download "$GITHUB_REF_NAME" --pattern '*.whl' --pattern SHA256SUMS
          grep '\.whl$' SHA256SUMS | sha256sum --check
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
      - run: uv publish --trusted-publishing always ./*.whl
