"""`python -m tidegate` is the program, also where its folder is not in `PATH`."""

import os
import signal
import sys

from ._program import program

if __name__ == "__main__":
    # Python ignores these signals, and the program and its runs would inherit that.
    for ignored in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(ignored, signal.SIG_DFL)
    os.execv(program(), [program(), *sys.argv[1:]])
