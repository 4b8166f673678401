"""Finds the hangs that cancelling an async task cannot end: a blocked event loop, and a call in the loop's threads."""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from ._clock import monotonic
from ._handlers import Call, current_call_id
from ._supervisor import TICK
from ._tasks import running_job
from ._wire import T
from ._worker import HANGS_AFTER


class _Executor(ThreadPoolExecutor):
    """Records the calls that continue after asyncio has tried to cancel them."""

    def __init__(self, freeze_timeout: float) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self._freeze_timeout = freeze_timeout
        self.deadlines: dict[Future[Any], float] = {}

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        job = running_job.get(None)

        def cancel() -> bool:
            # A task that gives up on a slow call is healthy, as long as the pool has other threads.
            is_urgent = (job and job._lease.stop_reason) or len(self.deadlines) + 1 >= self._max_workers
            self.deadlines[future] = monotonic() + (HANGS_AFTER if is_urgent else self._freeze_timeout)
            future.add_done_callback(lambda done: self.deadlines.pop(done, None))
            return Future.cancel(future)

        vars(future)["cancel"] = cancel
        future.add_done_callback(lambda done: vars(done).pop("cancel"))  # the cycle would keep the result in memory
        return future


class LoopMonitor:
    """It is created on the application's loop, and then used by the library's thread."""

    def __init__(self, freeze_timeout: float) -> None:
        self.blocked_for = 0.0  # counted in ticks, which leaves out the time in which the whole process is frozen
        self._loop = asyncio.get_running_loop()
        self._responded = True
        self._task: asyncio.Task[Any] | None = None
        self._executor = _Executor(freeze_timeout)
        self._loop.set_default_executor(self._executor)

    def tick(self) -> None:
        task = asyncio.current_task(self._loop)
        has_progressed = self._responded or task is not self._task
        self.blocked_for = 0 if has_progressed else self.blocked_for + TICK
        self._task = task
        if self._responded:
            self._responded = False
            with suppress(RuntimeError):  # the loop has just been closed
                self._loop.call_soon_threadsafe(self._respond)

    def _respond(self) -> None:
        self._responded = True

    def suspects(self, calls: list[Call]) -> list[Call]:
        """Returns the call that blocks the loop, or all calls if that is unknown."""
        # Since Python 3.12, the context also identifies the tasks that a handler has created.
        context: Mapping[object, int] = getattr(self._task, "get_context", dict)()
        owner = context.get(current_call_id)
        return [call for call in calls if id(call) == owner or call.task_id == id(self._task)] or calls

    def has_hanging_thread(self) -> bool:
        return any(monotonic() > deadline for deadline in self._executor.deadlines.copy().values())
