"""Runs the command in its arguments, and stays an ancestor of all that the command starts.

Patroni detaches PostgreSQL, which a test could then neither pause nor kill with its node, and which would outlive
the test. SIGUSR1 kills only the command. When the test's process has ended, everything is killed.
"""

import contextlib
import ctypes
import os
import signal
import sys
import time

import psutil  # Patroni needs it too.

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36

test = os.getppid()
prctl = ctypes.CDLL(None).prctl
prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
signal.signal(signal.SIGHUP, lambda *_: None)  # A paused group gets it when its parent ends.
prctl(PR_SET_PDEATHSIG, signal.SIGCONT, 0, 0, 0)  # A paused supervisor must clean up too.

command = psutil.Process(os.spawnv(os.P_NOWAIT, sys.argv[1], sys.argv[1:]))
signal.signal(signal.SIGUSR1, lambda *_: command.kill())

try:
    while os.getppid() == test:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == command.pid and os.WIFEXITED(status):
            break
        if ended == 0:
            time.sleep(0.1)
finally:
    while children := psutil.Process().children():  # The children of each become ours.
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()
                child.wait()
