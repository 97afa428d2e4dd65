"""`python -m tidegate` is the program, also where its folder is not in `PATH`."""

import os
import signal
import subprocess
import sys

from ._program import program
from ._system import IS_WINDOWS

if __name__ == "__main__":
    if IS_WINDOWS:
        # There `exec` would return to the shell at once, and split arguments at spaces. The program gets Ctrl-C by itself.
        signal.signal(signal.SIGINT, lambda *_: None)
        sys.exit(subprocess.call([program(), *sys.argv[1:]]))
    # Python ignores these signals, and the program and its runs would inherit that.
    for ignored in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(ignored, signal.SIG_DFL)
    os.execv(program(), [program(), *sys.argv[1:]])
