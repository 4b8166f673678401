"""The library's own thread. It makes all requests, so code that blocks cannot keep a job from being extended."""

import asyncio
import math
import os
import socket
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent import futures
from typing import Any, Generic

from ._clock import monotonic, sleep
from ._log import Relay
from ._threads import Loop, in_thread, start_thread
from ._wire import FanfoldError, T

# Python runs a signal's handler only when the main thread is awake, and another thread may get the signal.
WAKE_EVERY = 0.2
OVERTIME = 1.0  # how long a caller waits beyond its timeout for the library's thread to report the failure


class _Loop(Loop):
    """After a fork it counts as closed, so that aiohttp's destructors leave the parent's connections alone."""

    def is_closed(self) -> bool:
        return self._pid != os.getpid() or super().is_closed()

    def time(self) -> float:
        return monotonic()

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self._pid == os.getpid() and not sys.is_finalizing():
            super().call_exception_handler(context)

    async def getaddrinfo(self, *args: Any, **options: Any) -> Any:
        return await in_thread(lambda: socket.getaddrinfo(*args, **options))


_loops: dict[tuple[int, object], _Loop] = {}
_tasks: set[asyncio.Task[Any]] = set()  # asyncio itself keeps only weak references


def loop() -> asyncio.AbstractEventLoop:
    """Returns the thread's loop, and starts it at the first call.

    A server may load the program before it forks or lets gevent patch `threading`. A forked child lacks the thread,
    and a native thread cannot work with patched sockets, so both need a new one. The process id shows a fork,
    because uWSGI does not run Python's fork hooks. There is no lock, because a child could inherit it locked.
    """
    runtime = (os.getpid(), threading.Lock)
    if running := _loops.get(runtime):
        return running
    fresh = _Loop()
    first = _loops.setdefault(runtime, fresh)
    if first is not fresh:
        fresh.close()
        return first
    try:
        fresh.call_soon(Relay().attach_this_thread)
        start_thread("fanfold", fresh.run_forever)
    except BaseException:
        del _loops[runtime]
        raise
    return fresh


def submit(work: Coroutine[Any, Any, T]) -> futures.Future[T]:
    return asyncio.run_coroutine_threadsafe(work, loop())


def _blocked(timeout: float) -> FanfoldError:
    text = f"no result in {timeout} s, because the library's thread is blocked; the call may have had its effect"
    return FanfoldError("uncertain", text)


def call(work: Coroutine[Any, Any, T], timeout: float) -> T:
    """Returns the result of work that ends by itself within `timeout`, and gives up if the thread does not run."""
    result = submit(work)
    try:
        result.exception(min(timeout + OVERTIME, threading.TIMEOUT_MAX))
    except futures.TimeoutError:
        result.cancel()
        raise _blocked(timeout) from None
    return result.result()


async def call_async(work: Coroutine[Any, Any, T], timeout: float) -> T:
    """Like `call`, on the caller's event loop."""
    result = submit(work)
    waiting = asyncio.wrap_future(result)
    try:
        await asyncio.wait([waiting], timeout=timeout + OVERTIME)
        # The thread's own future decides, because the caller's loop may be the one that was held up.
        if not result.done():
            raise _blocked(timeout)
        return await waiting
    finally:
        waiting.cancel()


def call_interruptibly(work: Coroutine[Any, Any, T]) -> T:
    """Returns the result of work that has no time limit. An exception such as KeyboardInterrupt cancels the work."""
    result = submit(work)
    try:
        while not result.done():
            futures.wait([result], timeout=WAKE_EVERY)
        return result.result()
    finally:
        result.cancel()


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
        await sleep(0.01)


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
