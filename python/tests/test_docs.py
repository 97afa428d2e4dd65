"""The Python blocks of a page run as one script, and print what the page shows."""

import subprocess
import sys

import pytest
from conftest import blocks

PAGES = ["guides/python.md", "guides/functions.md", "guides/python-pipelines.md"]


@pytest.mark.parametrize("page", PAGES)
def test_documentation_examples_print_the_documented_output(page, folder):
    (folder / "page.py").write_text("\n".join(blocks(page, "python")))
    printed = iter(subprocess.check_output([sys.executable, "page.py"], text=True).splitlines())
    shown = "".join(blocks(page, "printed")).splitlines()
    assert shown
    # `in` consumes the iterator, so the lines must also be printed in this order.
    assert [line for line in shown if line not in printed] == []
