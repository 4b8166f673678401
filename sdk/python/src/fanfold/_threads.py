"""Daemon threads. Those of an executor keep a process alive, and refuse work once the main thread has ended."""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext

from ._wire import T


class Loop(asyncio.SelectorEventLoop):
    """A loop that runs in a thread of the library.

    Under gevent and eventlet all threads are one, and share asyncio's record of the running loop. While this loop
    waits, other code must see what it would see without it: Django refuses to run in a loop, and a program's own
    loop must stay the running one.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._outer: asyncio.AbstractEventLoop | None = None  # the running loop of that other code
        selector = selectors.DefaultSelector()
        if "gevent" in sys.modules or "eventlet" in sys.modules:
            selector.select = self.hidden()(selector.select)  # type: ignore[method-assign]
        super().__init__(selector)

    def run_forever(self) -> None:
        self._outer = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        try:
            super().run_forever()
        finally:
            asyncio._set_running_loop(self._outer)

    @contextmanager
    def hidden(self) -> Iterator[None]:
        """Encloses a wait of this loop."""
        asyncio._set_running_loop(self._outer)
        try:
            yield
        finally:
            if self._pid != os.getpid():
                # Green threads survive a fork. In the child, this one would repeat the parent's requests.
                threading.Event().wait()
            self._outer = asyncio._get_running_loop()
            asyncio._set_running_loop(self)


def start_thread(name: str, run: Callable[[], object]) -> None:
    running = asyncio._get_running_loop()
    try:
        with running.hidden() if isinstance(running, Loop) else nullcontext():  # start waits for the thread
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
