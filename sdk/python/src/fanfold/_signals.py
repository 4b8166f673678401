"""Turns SIGINT and SIGTERM into a shutdown of the workers of the main thread."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

_waiting: set[Callable[[], None]] = set()
_former: dict[int, Any] = {}


def _restore() -> None:
    _waiting.clear()
    while _former:
        number, handler = _former.popitem()
        if signal.getsignal(number) in (_stop_all, signal.SIG_DFL):
            signal.signal(number, handler or signal.SIG_DFL)


def _stop_all(number: int, frame: FrameType | None) -> None:
    former = _former.get(number)
    for stop in list(_waiting):
        stop()
    if callable(former) and former is not signal.default_int_handler:
        former(number, frame)
    else:
        signal.signal(number, signal.SIG_DFL)  # so that a second signal ends the process


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore)  # a child has no workers, and must not ignore SIGTERM


@contextmanager
def on_signals(stop: Callable[[], None], wanted: bool) -> Iterator[None]:
    if not wanted or threading.current_thread() is not threading.main_thread():
        yield
        return
    _waiting.add(stop)
    if not _former:
        for number in (signal.SIGINT, signal.SIGTERM):
            _former[number] = signal.signal(number, _stop_all)
    try:
        yield
    finally:
        _waiting.discard(stop)
        if not _waiting:
            _restore()
