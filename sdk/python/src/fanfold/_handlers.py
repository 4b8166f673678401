"""Runs the program's code: plain handlers in threads, and async ones on the program's loop."""

import asyncio
import inspect
import queue
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import nullcontext
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any, Protocol

from ._background import Mailbox, spawn
from ._clock import monotonic
from ._job import Job, choice_of, verdict_after_stop, verdict_of
from ._leases import ACK, Failure, Lease, Verdict
from ._log import log
from ._middleware import check_middleware, is_async, run_async, run_plain
from ._options import Decode, Middleware, OnFailure
from ._scopes import flask_scope, sentry_scope
from ._spans import processing
from ._threads import Loop, start_thread
from ._wire import leaves_of, text_of

START_WITHIN = 1.0  # jobs go back if the program's loop is too blocked to start them in this time
ASYNC_DECODE = "decode must be a plain function; do async work in the handler"
RETURNED_AFTER_STOP = "job %s is not acknowledged, because its handler has seen job.stopped and may have returned early"


def is_unstarted(result: object) -> bool:
    return inspect.isgenerator(result) or inspect.isasyncgen(result) or inspect.iscoroutine(result)


def is_success(result: object) -> bool:
    """Whether a handler of single jobs succeeds by returning this."""
    kind = result if isinstance(result, type) else type(result)
    return not issubclass(kind, BaseException) and not is_unstarted(result)


def _unwrapped(error: BaseException) -> BaseException:
    """A TaskGroup wraps the exceptions with which a handler chooses a verdict."""
    leaves = leaves_of(error)
    return leaves[0] if all(choice_of(leaf) for leaf in leaves) else error


class Host(Protocol):
    """What runs a handler: a subscription, or a child of the worker command."""

    def note_wait(self, topic: str, group: str | None) -> None:
        """Warns once if the queue for whose job a handler waits is the handler's own."""

    def note_return(self, lease: Lease, value: object) -> None:
        """Records that a task has returned, if nothing but the library's own cleanup follows."""


current_worker: ContextVar[Host | None] = ContextVar("fanfold_worker", default=None)  # is set in handlers


def note_return(lease: Lease, value: object) -> None:
    if host := current_worker.get():
        host.note_return(lease, value)


def warn_of_wait(topic: str) -> None:
    log.warning(
        "a handler of %s waits for a job of its own queue, which deadlocks once all handlers wait; "
        "put that job in another queue",
        topic,
    )


class Call:
    """One call of the handler. Its thread sets each lease's `outcome`, which the worker reads afterwards."""

    def __init__(self, leases: list[Lease]) -> None:
        self.leases = leases
        self.on_failure: OnFailure | None = None  # it is None again once it has been called
        self.since = monotonic()
        self.ordinary_errors: set[Lease] = set()  # these jobs are only interrupted if the worker is shutting down
        self.jobs: dict[Job[Any], Lease] = {}
        self.task: asyncio.Task[None] | None = None
        self.needs_loop = False  # it cannot continue while the program's loop is blocked
        self.fatal: BaseException | None = None  # it ends the worker
        self.has_ended = False
        self._claim = threading.Lock()

    @property
    def stopped(self) -> bool:
        return all(lease.given_up for lease in self.leases)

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
                self.fail(lease, _unwrapped(error))
            except SystemExit as error:
                self.fail(lease, error)
                raise
        if callable(decode) and any(inspect.iscoroutine(job.data) for job in self.jobs):
            self.fatal = TypeError(ASYNC_DECODE)
            raise self.fatal
        return bool(self.jobs)

    def end(self, result: object, batches: bool) -> None:
        """Takes what the handler has returned or raised."""
        if isinstance(result, SystemExit):
            self.fatal = result
        elif mistake := self._mistake_in(result, batches):
            result = self.fatal = TypeError(mistake)
        saw_stop = any(lease.stopped.noticed for lease in self.leases)
        for job, lease in self.jobs.items():
            if lease.result:
                lease.result = lease.result._replace(duration_ms=round((monotonic() - self.since) * 1000))
            own = result.get(job) if batches and isinstance(result, Mapping) else result
            error = _unwrapped(own) if isinstance(own, BaseException) else None
            if lease.may_ack_late and error is None and not saw_stop:
                lease.outcome = ACK
            elif stop := lease.given_up:  # the handler may have returned with half of its work done
                if error is None and stop.code == "lease_ended" and not lease.ran_too_long:
                    log.warning(RETURNED_AFTER_STOP, lease.name)
                lease.outcome = verdict_after_stop(stop, error)
                if stop.code == "ran_too_long":
                    self._report(lease, stop)
            elif error is not None and (not saw_stop or choice_of(error)):
                self.fail(lease, error)
            elif saw_stop:  # the handler may have returned or raised before it reached this job
                lease.outcome = Verdict("nack", "another job of its batch was stopped", interrupted=True)
            else:
                lease.outcome = ACK

    def fail(self, lease: Lease, error: BaseException) -> None:
        lease.outcome = verdict_of(error, error)
        if not choice_of(error):
            self.ordinary_errors.add(lease)
        if choice_of(error) != "Snooze":
            lease.failure = Failure(
                text_of(error), None if choice_of(error) else error, choice_of(error) == "RetryAfter"
            )
            self._report(lease, error)

    def _report(self, lease: Lease, error: BaseException) -> None:
        """The hook runs in the handler's thread and context, where an error tracker finds the job's breadcrumbs."""
        counts = lease.ran_too_long or choice_of(error) or not lease.shutdown
        job = next((job for job, its in self.jobs.items() if its is lease), None)
        hook, self.on_failure = self.on_failure, None
        if hook and counts and job:
            try:
                hook(job, error)
            except Exception:
                log.exception("on_failure has failed for job %s", lease.name)

    def report_hang(self) -> None:
        """Reports a handler that may never return. It blocks like the hook, so it needs a thread of its own."""
        lease = self.leases[0]
        if lease.ran_too_long and lease.given_up:
            self._report(lease, lease.given_up)

    def cancel_if_stopped(self) -> None:
        """Cancels an async handler once, when none of its jobs is left."""
        task = self.task
        if task and all(lease.stop_reason for lease in self.leases) and not task.get_loop().is_closed():
            self.task = None
            task.get_loop().call_soon_threadsafe(self._cancel, task)

    def _cancel(self, task: asyncio.Task[None]) -> None:
        """It runs on the handler's loop, so a handler that blocks the loop until it returns has not seen the stop."""
        if task.cancel():
            for lease in self.leases:
                lease.stopped.noticed = True

    def _mistake_in(self, result: object, batches: bool) -> str | None:
        """Finds mistakes that would fail each job of the queue."""
        if result is None or isinstance(result, BaseException):
            return None
        if is_unstarted(result):
            return "the handler has returned work that has not run; is there a yield, or a missing await?"
        if isinstance(result, type) and issubclass(result, BaseException):
            return f"the handler has returned the class {result.__name__}; raise it instead"
        if batches and not self._names_failures(result):
            return "a batch handler must return None, or a dict from its failed jobs to their exceptions"
        return None

    def _names_failures(self, result: object) -> bool:
        if not isinstance(result, Mapping):
            return False
        return all(job in self.jobs and isinstance(error, BaseException) for job, error in result.items())


def _run_and_close(loop: asyncio.AbstractEventLoop) -> None:
    loop.run_forever()
    loop.close()


async def result_of(work: Awaitable[object]) -> object:
    result = await work
    return await asyncio.wrap_future(result) if isinstance(result, Future) else result


async def _cancellable(call: Call, work: Awaitable[object]) -> object:
    call.task = asyncio.current_task()
    try:
        return await work
    finally:
        call.task = None


async def _report_outcome(call: Call, work: Awaitable[object], outcome: Future[object]) -> None:
    """Sets `outcome` itself, because the next task may block the loop before a done callback runs.

    An exception becomes a result too, because asyncio would replace a cancellation, and end on an exit.
    """
    try:
        outcome.set_result(await _cancellable(call, result_of(work)))
    except BaseException as error:
        outcome.set_result(error)


class Handlers:
    """Starts the calls of one worker. `loop` is the program's, if it has one."""

    def __init__(
        self,
        handler: Callable[[Any], Any],
        batches: bool,
        decode: Decode | None,
        middleware: Sequence[Middleware] | None,
        loop: asyncio.AbstractEventLoop | None,
        host: Host,
        ended: Callable[[Call], None],
        on_failure: OnFailure | None,
    ) -> None:
        if not callable(handler):
            raise TypeError(f"the handler is {handler!r}; it must be a function")
        if not callable(decode) and decode not in (None, "json", "text", "bytes"):
            raise ValueError(f'decode is {decode!r}; it must be "json", "text", "bytes" or a function')
        if is_async(decode):
            raise TypeError(ASYNC_DECODE)
        self._handler = handler
        self._batches = batches
        self._decode = decode
        self._middleware = check_middleware(middleware, handler)
        self._loop = loop
        self._owns_loop = loop is None
        self._loop_lock = threading.Lock()
        # As with any task or thread, only a task inherits context variables. Frameworks keep objects in them
        # that threads must not share, such as a database session or a cache's socket.
        self._context = copy_context() if is_async(handler) else Context()  # each call gets a copy
        self._context.run(current_worker.set, host)
        self._scope = flask_scope()
        self.has_teardown = self._scope is not nullcontext  # Flask's teardown functions can still fail a job
        self._error_scope = sentry_scope()  # it also covers on_failure
        self._ended = ended
        self._on_failure = on_failure
        self._to_loop = Mailbox(loop, self._start_task) if loop and is_async(handler) else None
        self._to_threads: queue.SimpleQueue[Call | None] = queue.SimpleQueue()  # gevent may patch it after the import
        self._threads = 0

    def start(self, call: Call, running: int) -> None:
        call.on_failure = self._on_failure
        if self._to_loop:
            call.needs_loop = True
            self._to_loop.put(call)
            return
        if self._threads < running:
            start_thread("fanfold-handler", self._serve)
            self._threads += 1
        self._to_threads.put(call)

    def close(self) -> None:
        if self._owns_loop and self._loop:
            self._loop.call_soon_threadsafe(self._loop.stop)
        for _ in range(self._threads):
            self._to_threads.put(None)

    def _argument_of(self, call: Call) -> object:
        jobs = list(call.jobs)
        return jobs if self._batches else jobs[0]

    def _shared_loop(self) -> asyncio.AbstractEventLoop:
        """All calls need the same loop, because locks and connections are bound to one."""
        with self._loop_lock:
            if not self._loop:
                loop = Loop()
                start_thread("fanfold-handler", lambda: _run_and_close(loop))
                self._loop = loop
            return self._loop

    def _serve(self) -> None:
        while call := self._to_threads.get():
            self._context.copy().run(self._handle_plain, call)
            self._ended(call)

    def _handle_plain(self, call: Call) -> None:
        with self._error_scope():
            try:
                if call.begin(self._decode):
                    argument = self._argument_of(call)
                    with processing(list(call.jobs)), self._scope():
                        result = run_plain(self._middleware, argument, partial(self._invoke_plain, call, argument))
                    call.end(result, self._batches)
            except BaseException as error:
                call.end(error, self._batches)

    def _invoke_plain(self, call: Call, argument: object) -> object:
        result = self._handler(argument)
        if result is None:  # the usual case, for which isawaitable is slow
            return None
        if inspect.isawaitable(result):  # from a lambda or a decorator around an async function
            call.needs_loop = True
            outcome: Future[object] = Future()
            task = asyncio.run_coroutine_threadsafe(_report_outcome(call, result, outcome), self._shared_loop())
            task.add_done_callback(lambda _: outcome.cancel())  # if it was cancelled before it started
            returned = outcome.result()
            call.needs_loop = False
            return returned
        return result.result() if isinstance(result, Future) else result

    def _start_task(self, call: Call) -> None:
        task = self._context.copy().run(spawn, self._serve_async(call))
        task.add_done_callback(lambda _: self._end_once(call))  # a task that is cancelled before it starts never runs

    def _end_once(self, call: Call) -> None:
        if not call.has_ended:
            call.has_ended = True
            self._ended(call)

    async def _serve_async(self, call: Call) -> None:
        """Ends the call at once, because the next task may block the loop before a done callback runs."""
        await self._handle_async(call)
        self._end_once(call)

    async def _handle_async(self, call: Call) -> None:
        with self._error_scope():
            try:
                if call.begin(self._decode):
                    argument = self._argument_of(call)
                    with processing(list(call.jobs)), self._scope():
                        work = run_async(self._middleware, argument, lambda: result_of(self._handler(argument)))
                        result = await _cancellable(call, work)
                    call.end(result, self._batches)
            except BaseException as error:
                call.end(error, self._batches)
                if isinstance(error, KeyboardInterrupt):
                    raise
