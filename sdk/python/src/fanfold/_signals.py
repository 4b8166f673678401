"""Turns SIGINT and SIGTERM into a shutdown of all workers that have no `stop` of their own."""

import os
import signal
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from types import FrameType
from typing import Any

from ._clock import monotonic

ECHO = 1.0  # a signal to a process group comes twice if the parent also passes it on

_workers: set[object] = set()
_deferring: set[object] = set()  # those of them whose process exits by itself after the shutdown
_former: dict[int, Any] = {}
_received_at: float | None = None


def signalled() -> bool:
    """Stays true, so that a worker that starts after the signal does not keep the process alive."""
    return _received_at is not None


def is_from_signal(error: BaseException) -> bool:
    """Whether the application's own signal handler has raised the error, as opposed to the code that it interrupted."""
    handlers = [_receive, *map(signal.getsignal, (signal.SIGINT, signal.SIGTERM))]
    codes = [getattr(handler, "__code__", None) for handler in handlers]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


def _restore() -> None:
    while _former:
        number, handler = _former.popitem()
        if signal.getsignal(number) is _receive:
            signal.signal(number, handler or signal.SIG_DFL)


def _receive(number: int, frame: FrameType | None) -> None:
    global _received_at
    if _received_at is not None and monotonic() - _received_at < ECHO:
        return
    first = _workers and not signalled()
    if first:
        _received_at = monotonic()
    former = _former.get(number)
    if callable(former) and not (_workers and former is signal.default_int_handler):
        with suppress(SystemExit) if first and _deferring else nullcontext():
            former(number, frame)
    elif not first:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)


def _after_fork() -> None:
    """A child has no workers, and must not ignore SIGTERM."""
    global _received_at
    _received_at = None
    _workers.clear()
    _deferring.clear()
    _restore()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


@contextmanager
def on_signals(wanted: bool, defers_exit: bool = False) -> Iterator[None]:
    """Listens until the last worker has ended. Python lets only the main thread begin and end that.

    With `defers_exit`, sys.exit() in the application's own signal handler does not cancel the running async jobs.
    """
    if not wanted:
        yield
        return
    in_main = threading.current_thread() is threading.main_thread()
    worker = object()
    _workers.add(worker)
    if defers_exit:
        _deferring.add(worker)
    if in_main and not _former:
        for number in (signal.SIGINT, signal.SIGTERM):
            _former[number] = signal.signal(number, _receive)
    try:
        yield
    finally:
        _workers.discard(worker)
        _deferring.discard(worker)
        if in_main and not _workers:
            _restore()
