"""Runs a task's job in the program that has enqueued it, for tests and for development without a broker.

In a Django project, these functions cross between plain and async code with asgiref, which returns each query to the
thread that has the test's transaction.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from functools import cache
from typing import TYPE_CHECKING, Any

from ._handlers import result_of
from ._job import Job
from ._leases import Event, Lease
from ._log import log
from ._middleware import run_plain
from ._results import Result
from ._wire import T

if TYPE_CHECKING:
    from ._tasks import TaskCall, Tasks

Wait = Callable[[Awaitable[object]], object]  # returns the result of an async task

MAX_DEPTH = 50  # Python's stack has room for about twice as many

depth = ContextVar("fanfold_inline_depth", default=0)  # of the enqueues that enclose the running code


def run_job(tasks: Tasks, call: TaskCall[Any], name: str, wait: Wait) -> Result:
    """Passes the job through the same encoding and middleware as a worker, and raises the task's exception."""
    if depth.get() == MAX_DEPTH:
        raise RuntimeError(f"{MAX_DEPTH} tasks are running inside each other; does a task always enqueue itself?")
    [message] = tasks._encode([call])
    taken = {"key": None, **json.loads(message.json), "job": name, "deliveries": 1}
    job: Job[bytes] = Job(Lease(taken, 0, outcomes=False, shutdown=Event(), keep_results=True), "bytes")
    job.id = call.options.get("id")

    def run() -> object:
        result = tasks._run(job)
        return wait(result) if inspect.isawaitable(result) else result

    context = copy_context()
    context.run(depth.set, depth.get() + 1)
    context.run(run_plain, tasks._all_middleware(), job, run)
    return job._lease.result or Result()


@cache
def _warn_once_of_thread() -> None:
    log.warning(
        "a task that async code starts with enqueue runs in another thread, so it cannot see the caller's database "
        "transaction; call enqueue_async there"
    )


def from_plain_code(run: Callable[[Wait], T]) -> T:
    """Calls `run` in this thread, unless the thread has a running event loop, which an async task could not use."""
    bridge = sys.modules.get("asgiref.sync")

    def run_here() -> T:
        return run(bridge.async_to_sync(result_of) if bridge else lambda work: asyncio.run(result_of(work)))

    if not asyncio._get_running_loop():
        return run_here()
    if "django.db" in sys.modules:
        _warn_once_of_thread()
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(copy_context().run, run_here).result()


async def from_async_code(run: Callable[[Wait], T]) -> T:
    """Calls `run` in another thread. Async tasks run on the caller's event loop."""
    if bridge := sys.modules.get("asgiref.sync"):
        result: T = await bridge.sync_to_async(lambda: run(bridge.async_to_sync(result_of)))()
        return result
    loop = asyncio.get_running_loop()
    context = copy_context()
    # The loop's own executor has few threads, and tasks that enqueue each other need one each.
    pool = ThreadPoolExecutor(1)
    try:
        return await loop.run_in_executor(
            pool, context.run, run, lambda work: asyncio.run_coroutine_threadsafe(result_of(work), loop).result()
        )
    finally:
        pool.shutdown(wait=False)
