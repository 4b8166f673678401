"""The library's own thread. It makes all requests, so code that blocks cannot keep a job from being extended."""

import asyncio
import math
import os
import socket
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from time import monotonic
from typing import Any, Generic

from ._log import Relay
from ._threads import in_thread, new_selector, start_thread
from ._wire import T


class _Loop(asyncio.SelectorEventLoop):
    """After a fork it counts as closed, so that aiohttp's destructors leave the parent's connections alone."""

    inherited = False

    def is_closed(self) -> bool:
        return self.inherited or super().is_closed()

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.inherited and not sys.is_finalizing():
            super().call_exception_handler(context)

    async def getaddrinfo(self, *args: Any, **options: Any) -> Any:
        return await in_thread(lambda: socket.getaddrinfo(*args, **options))


_lock = threading.RLock()
_loop: _Loop | None = None
_tasks: set[asyncio.Task[Any]] = set()  # asyncio itself keeps only weak references


def _after_fork() -> None:
    global _lock, _loop
    if _loop:
        _loop.inherited = True
    _lock = threading.RLock()
    _loop = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def loop() -> asyncio.AbstractEventLoop:
    """Returns the thread's loop, and starts it at the first call in a process."""
    global _loop
    with _lock:
        if not _loop:
            fresh = _Loop(new_selector())
            fresh.call_soon(Relay().attach_this_thread)
            start_thread("fanfold", fresh.run_forever)
            _loop = fresh
        return _loop


def submit(work: Coroutine[Any, Any, T]) -> Future[T]:
    return asyncio.run_coroutine_threadsafe(work, loop())


def call(work: Coroutine[Any, Any, T], timeout: float) -> T:
    """Runs work that ends by itself within `timeout`, and returns its result."""
    return submit(work).result(timeout + 1)


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task on the running loop, and keeps it until it ends."""
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


async def until(condition: Callable[[], object], within: float = math.inf) -> None:
    """Polls, so it is only for rare events."""
    deadline = monotonic() + within
    while not condition() and monotonic() < deadline:
        await asyncio.sleep(0.01)


class Mailbox(Generic[T]):
    """Passes items from any thread to a loop. Waking a loop is a system call, so items share it."""

    def __init__(self, to: asyncio.AbstractEventLoop, receive: Callable[[T], None]) -> None:
        self._loop = to
        self._receive = receive
        self._items: deque[T] = deque()
        self._woken = False

    def put(self, item: T) -> None:
        self._items.append(item)
        if not self._woken:
            self._woken = True
            self._loop.call_soon_threadsafe(self._drain)

    def _drain(self) -> None:
        self._woken = False
        while self._items:
            self._receive(self._items.popleft())
