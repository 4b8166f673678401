"""Runs the program's code: plain handlers in threads, and async ones on the program's loop."""

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable, Mapping
from queue import SimpleQueue
from time import monotonic
from typing import Any

from ._background import Mailbox, spawn
from ._job import Job, Reject, RetryAfter, Snooze, verdict_of
from ._leases import ACK, Lease, Verdict
from ._options import Decode
from ._transport import log
from ._wire import text_of


def is_async(handler: object) -> bool:
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(type(handler).__call__)


class Call:
    """One call of the handler. The handler's thread writes `verdicts`, and the worker reads them afterwards."""

    def __init__(self, leases: list[Lease]) -> None:
        self.leases = leases
        self.since = monotonic()
        self.verdicts: dict[Lease, Verdict] = {}
        self.jobs: dict[Job[Any], Lease] = {}
        self.task: asyncio.Task[None] | None = None
        self._claim = threading.Lock()

    def claim(self) -> bool:
        """Succeeds once: for the handler that starts the jobs, or for the worker that gives them back."""
        return self._claim.acquire(blocking=False)

    def begin(self, decode: Decode | None) -> bool:
        """Decodes the jobs, and returns whether there are any to handle."""
        if not self.claim():
            return False
        for lease in self.leases:
            try:
                self.jobs[Job(lease, decode)] = lease
            except Exception as error:
                self.fail(lease, Reject(f"cannot decode the value: {text_of(error)}"))
        return bool(self.jobs)

    def end(self, result: object, batches: bool) -> None:
        """Takes what the handler has returned or raised."""
        if inspect.isgenerator(result) or inspect.isasyncgen(result) or inspect.iscoroutine(result):
            result = TypeError("the handler has returned work that has not run; is there a yield, or a missing await?")
        elif batches and not isinstance(result, BaseException | None) and not self._names_failures(result):
            result = TypeError("a batch handler must return None, or a dict from its failed jobs to their exceptions")
        for job, lease in self.jobs.items():
            error = result.get(job) if batches and isinstance(result, Mapping) else result
            if lease.stop_reason:  # the handler may have returned with half of its work done
                self.verdicts[lease] = verdict_of(lease.stop_reason)
            elif isinstance(error, BaseException):
                self.fail(lease, error)
            else:
                self.verdicts[lease] = ACK

    def fail(self, lease: Lease, error: BaseException) -> None:
        self.verdicts[lease] = verdict_of(error)
        if not isinstance(error, Snooze):
            trace = None if isinstance(error, Reject | RetryAfter) else error
            delivery = lease.taken["deliveries"]
            log.warning("job %s has failed at delivery %d: %s", lease.name, delivery, text_of(error), exc_info=trace)

    def cancel_if_stopped(self) -> None:
        """Cancels an async handler once, when none of its jobs is left."""
        task = self.task
        if task and all(lease.stop_reason for lease in self.leases) and not task.get_loop().is_closed():
            self.task = None
            task.get_loop().call_soon_threadsafe(task.cancel)

    def _names_failures(self, result: object) -> bool:
        if not isinstance(result, Mapping):
            return False
        return all(job in self.jobs and isinstance(error, BaseException) for job, error in result.items())


class Handlers:
    """Starts the calls of one worker. `loop` is the program's, if it has one."""

    def __init__(
        self,
        handler: Callable[[Any], object],
        batches: bool,
        decode: Decode | None,
        loop: asyncio.AbstractEventLoop | None,
        ended: Callable[[Call], None],
    ) -> None:
        if not callable(handler):
            raise TypeError(f"the handler is {handler!r}; it must be a function")
        if not callable(decode) and decode not in (None, "json", "text", "bytes"):
            raise ValueError(f'decode is {decode!r}; it must be "json", "text", "bytes" or a function')
        self._handler = handler
        self._batches = batches
        self._decode = decode
        self._loop = loop
        self._ended = ended
        self._to_loop = Mailbox(loop, self._start_task) if loop and is_async(handler) else None
        self._to_threads: SimpleQueue[Call | None] = SimpleQueue()
        self._threads = 0

    def start(self, call: Call, running: int) -> None:
        if self._to_loop:
            self._to_loop.put(call)
            return
        self._to_threads.put(call)
        if self._threads < running:
            self._threads += 1
            # A daemon, unlike those of ThreadPoolExecutor: a handler that hangs must not keep the process alive.
            threading.Thread(target=self._serve, name="fanfold-handler", daemon=True).start()

    def close(self) -> None:
        for _ in range(self._threads):
            self._to_threads.put(None)

    def _invoke(self, call: Call) -> Any:
        jobs = list(call.jobs)
        return self._handler(jobs if self._batches else jobs[0])

    def _serve(self) -> None:
        while call := self._to_threads.get():
            try:
                result = self._invoke(call) if call.begin(self._decode) else None
                if inspect.isawaitable(result):  # from a lambda or a decorator around an async function
                    work = self._await(call, result)
                    result = (
                        asyncio.run_coroutine_threadsafe(work, self._loop).result() if self._loop else asyncio.run(work)
                    )
            except BaseException as error:
                result = error
            call.end(result, self._batches)
            self._ended(call)

    def _start_task(self, call: Call) -> None:
        spawn(self._handle(call)).add_done_callback(lambda _: self._ended(call))

    async def _handle(self, call: Call) -> None:
        try:
            result = await self._await(call, self._invoke(call)) if call.begin(self._decode) else None
        except BaseException as error:
            result = error
        call.end(result, self._batches)
        if isinstance(result, KeyboardInterrupt):
            raise result

    @staticmethod
    async def _await(call: Call, work: Awaitable[object]) -> object:
        call.task = asyncio.current_task()
        try:
            return await work
        finally:
            call.task = None
