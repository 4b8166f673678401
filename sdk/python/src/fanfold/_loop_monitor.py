"""Runs the application's event loop, and finds the hangs that cancelling an async task cannot end."""

import asyncio
import os
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from ._clock import monotonic
from ._leases import Lease
from ._signals import begin_shutdown, is_from_signal
from ._supervisor import TICK
from ._tasks import running_job
from ._wire import T
from ._worker import HANGS_AFTER

THREADS = min(32, (os.cpu_count() or 1) + 4)  # as in asyncio's own executor


def _finish(main: asyncio.Task[None]) -> None:
    while not main.done():
        try:
            main.get_loop().run_until_complete(main)
        except SystemExit as error:  # the handler that awaits the task gets it too
            if is_from_signal(error):
                begin_shutdown()
    main.result()


async def _cancel_other_tasks() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()


class LoopMonitor(ThreadPoolExecutor):
    """It is also the loop's executor, which tells it of the calls of asyncio.to_thread and run_in_executor."""

    def __init__(self) -> None:
        super().__init__(THREADS, thread_name_prefix="asyncio")
        self.blocked_for = 0.0  # counted in ticks, which leaves out the time in which the whole process is frozen
        self._loop: asyncio.AbstractEventLoop | None = None
        self._responded = True
        self._task: asyncio.Task[Any] | None = None
        self._calls: dict[Future[Any], Lease] = {}

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        """Unlike asyncio.run, it survives sys.exit() in a task that a handler has created."""
        self._loop = loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        loop.set_default_executor(self)
        try:
            _finish(loop.create_task(work))
        finally:  # a cancelled subscription shuts down in order, and background tasks run their finally blocks
            _finish(loop.create_task(_cancel_other_tasks()))

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        if job := running_job.get(None):
            self._calls[future] = job._lease
            future.add_done_callback(self._calls.pop)
        return future

    def thread_problem(self) -> str | None:
        """A task that gives up on a slow call is healthy, as long as the pool has other threads."""
        left = [lease for future, lease in self._calls.copy().items() if lease.verdict and future.running()]
        if len(left) >= THREADS or any(monotonic() > lease.stopped_at + HANGS_AFTER for lease in left):
            return "is still running a cancelled call of asyncio.to_thread or run_in_executor"
        return None

    def tick(self) -> None:
        assert self._loop
        task = asyncio.current_task(self._loop)
        self.blocked_for = 0 if self._responded or task is not self._task else self.blocked_for + TICK
        self._task = task
        if self._responded:
            self._responded = False
            with suppress(RuntimeError):  # the loop has just been closed
                self._loop.call_soon_threadsafe(setattr, self, "_responded", True)
