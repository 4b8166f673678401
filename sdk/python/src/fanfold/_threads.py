"""Daemon threads. Those of an executor keep a process alive, and refuse work once the main thread has ended."""

import asyncio
import selectors
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from ._wire import T


@contextmanager
def _loop_hidden() -> Iterator[None]:
    """Under gevent all threads are one. Code that runs while a loop waits must not look async: Django refuses it."""
    loop = asyncio._get_running_loop()
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)


def new_selector() -> selectors.BaseSelector:
    selector = selectors.DefaultSelector()
    if "gevent" in sys.modules:
        selector.select = _loop_hidden()(selector.select)  # type: ignore[method-assign]
    return selector


def start_thread(name: str, run: Callable[[], object]) -> None:
    try:
        with _loop_hidden():
            threading.Thread(target=run, name=name, daemon=True).start()
    except RuntimeError as cause:
        raise RuntimeError(f"{cause}; if the main thread has ended, let it join the thread of subscribe") from cause


async def in_thread(function: Callable[[], T]) -> T:
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(function())
        except Exception as error:
            result.set_exception(error)

    try:
        start_thread("fanfold-call", run)
    except RuntimeError:  # Python 3.12 starts no thread while the process ends
        run()
    return await asyncio.wrap_future(result)
