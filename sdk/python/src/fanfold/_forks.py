"""Ends a process that a task has forked, when that process leaves the task."""

import os
import sys
import traceback
from contextlib import suppress


class ExitsForks:
    """Encloses a task. Beyond it, a fork would clean up the job's resources, and then wait for more jobs."""

    def __enter__(self) -> None:
        self._pid = os.getpid()

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if os.getpid() != self._pid:
            exit_fork(error)


def exit_fork(error: BaseException | None) -> None:
    """Exits as a program does after this error, but without the exit handlers, which belong to the parent."""
    code = error.code if isinstance(error, SystemExit) else error
    with suppress(Exception):  # the fork may have closed these streams
        if isinstance(code, BaseException):
            traceback.print_exception(code)
        elif not isinstance(code, int | None):
            print(code, file=sys.stderr)
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(code & 0xFF if isinstance(code, int) else int(code is not None))
