"""Runs the application's event loop, and finds the hangs that cancelling an async task cannot end."""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from ._leases import Lease
from ._tasks import running_job
from ._wire import T

THREADS = min(32, (os.cpu_count() or 1) + 4)  # as in asyncio's own executor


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
        self._is_stopped = False
        self._responded = True
        self._task: asyncio.Task[Any] | None = None
        self._calls: dict[Future[Any], Lease] = {}

    def new_loop(self) -> asyncio.AbstractEventLoop:
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(self)
        asyncio.set_event_loop(self._loop)
        return self._loop

    def run(self) -> None:
        """Runs until `stop`. Unlike asyncio.run, it survives sys.exit() in a task that a handler has created."""
        while not self._is_stopped:
            with suppress(SystemExit, KeyboardInterrupt):  # the handler that awaits the task gets it too
                self._loop.run_forever()
        self._loop.run_until_complete(_cancel_other_tasks())  # background tasks run their finally blocks

    def stop(self) -> None:
        def stop_loop() -> None:
            self._is_stopped = True
            self._loop.stop()

        self._loop.call_soon_threadsafe(stop_loop)

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        if job := running_job.get(None):
            self._calls[future] = job._lease
            future.add_done_callback(self._calls.pop)
        return future

    def thread_problem(self) -> str | None:
        """A task that gives up on a slow call is healthy, as long as the pool has other threads."""
        left = [lease for future, lease in self._calls.copy().items() if lease.outcome and future.running()]
        if len(left) >= THREADS or any(lease.stop_reason for lease in left):
            return "is still running a cancelled call of asyncio.to_thread or run_in_executor"
        return None

    def tick(self, interval: float) -> None:
        task = asyncio.current_task(self._loop)
        self.blocked_for = 0 if self._responded or task is not self._task else self.blocked_for + interval
        self._task = task
        if self._responded:
            self._responded = False
            self._loop.call_soon_threadsafe(setattr, self, "_responded", True)
