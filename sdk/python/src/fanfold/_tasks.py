"""Named tasks. A task's job has the task's name in a header, and one JSON object of arguments as its value."""

from __future__ import annotations

import asyncio
import inspect
import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, suppress
from contextvars import ContextVar
from copy import copy
from dataclasses import asdict, dataclass, field
from functools import cache, partial, update_wrapper
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, overload

from . import _background, _inline
from ._application import Application
from ._arguments import Arguments, Mismatch, return_codec
from ._client import AsyncFanfold, Fanfold
from ._endings import value_of
from ._forks import ExitsForks
from ._handlers import note_return, result_of
from ._history import has_unreported_attempt, job_info_of, task_of
from ._job import Job, Reject, Snooze
from ._log import log
from ._message import Message
from ._middleware import is_async
from ._options import (
    JobOptions,
    Middleware,
    OnFailure,
    PublishOptions,
    QueueOptions,
    ScheduleOptions,
    ScheduleTiming,
    WorkOptions,
    check_options,
)
from ._outbox import DEFAULT_TABLE, TOPIC, publish_tx, publish_tx_async
from ._publisher import BatchError, Pending, Published
from ._results import encode_result
from ._retries import Retries, RetryOptions
from ._schedules import Schedule, encode_schedule
from ._signals import on_signals
from ._spans import sending
from ._task_queues import TaskQueues, creation_of
from ._unset import UNSET_HEADER
from ._waits import split_ref
from ._wire import TASK_HEADER, Duration, FanfoldError, Json

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

TASK_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,199}")
RECORDED = "recorded"  # the identity of the jobs that testing.record_tasks collects
EAGER = "eager-"  # starts the identity of the jobs that have run at their enqueue
MAX_EAGER_RESULTS = 10_000
CELERY_METHODS = {
    "delay": "write enqueue(...)",
    "delay_on_commit": "write transaction.on_commit(lambda: task.enqueue(...)), or use enqueue_tx",
    "apply_async": "write using(...).enqueue(...)",
    "s": "write prepare(...) for a batch or a schedule; there are no chains",
    "retry": "raise an exception, or RetryAfter(delay)",
    "request": "call current_job()",
}

running_job: ContextVar[Job[Any]] = ContextVar("fanfold_job")
loading_application = ContextVar("fanfold_loading", default=False)  # the worker command is importing it


class UnknownTask(FanfoldError):
    """The worker has no task with the job's name. The job is retried, because a newer worker may have it."""

    def __init__(self, task: str) -> None:
        text = f"this worker has no task {json.dumps(task[:200])}; deploy a worker that defines it"
        super().__init__("unknown_task", text)
        self.args = (task,)  # for pickle


class InvalidArguments(FanfoldError):
    """The arguments do not fit the task's parameters. An enqueue raises it, and a worker fails the attempt with it."""

    def __init__(self, task: str, problem: str) -> None:
        super().__init__("invalid_arguments", f'invalid arguments for task "{task}": {problem}')
        self.args = (task, problem)


class NotATask(FanfoldError):
    """A task worker has received a job that names no task."""

    def __init__(self) -> None:
        text = f"the job has no {TASK_HEADER} header; enqueue it as a task, or publish it to another queue"
        super().__init__("not_a_task", text)
        self.args = ()


def current_job() -> Job[Any]:
    """Returns the job of the running task, for its `attempt`, `stopped` and other fields."""
    try:
        return running_job.get()
    except LookupError:
        raise RuntimeError("no worker is running this code; in a test, use fanfold.testing.as_current_job") from None


def task_name_of(job: Job[Any]) -> str:
    name = job.headers.get(TASK_HEADER)
    if not name:
        raise NotATask()
    return name


def begin_attempt(job: Job[Any], retries: Retries, client: Fanfold | AsyncFanfold) -> None:
    """Applies a task's own retries to a job that is about to run.

    A worker rejects a job when its last attempt fails, but cannot if that attempt crashes or hangs. The job may also be
    beyond its limit without having run, because older workers did not know the task. Its history tells which it is.
    """
    if setting := retries.forbids_retry_after(job.attempt - 1):
        try:
            shown = _background.call(client._session.job(job.name, None), client._config.timeout)
        except FanfoldError as error:
            raise (Snooze(1) if error.temporary else error) from None  # an outage is no attempt of the job
        if has_unreported_attempt(shown.history):
            raise Reject(f"{setting}, and an attempt has crashed or timed out")
    job._lease.own_retries = retries


def check_on_failure(on_failure: object) -> None:
    if on_failure is not None and (not callable(on_failure) or is_async(on_failure)):
        raise TypeError("on_failure must be a plain function of the job and the exception")


@dataclass(frozen=True)
class TaskCall(Generic[R_co]):
    """A task with checked arguments, for a batch or a schedule."""

    task: str
    queue: str
    arguments: Json
    """As JSON values."""
    options: JobOptions
    _unset: str | None = field(default=None, repr=False, compare=False)

    def _publish_options(self) -> PublishOptions:
        headers = {**(self.options.get("headers") or {}), TASK_HEADER: self.task}
        if self._unset:
            headers[UNSET_HEADER] = self._unset
        return {**self.options, "headers": headers, "encode": "json"}


@dataclass(frozen=True, kw_only=True)
class Enqueued(Generic[R_co]):
    """The job of an enqueued task. The type parameter is the function's return type."""

    task: str
    queue: str
    name: str | None
    """Such as emails:0:17. It is None for the outbox, because the job gets its name when the relay publishes it."""
    id: str | None
    """The id that was given, or that the outbox has generated."""
    duplicate: bool | None
    """See Published.duplicate. It is None for the outbox."""
    ref: str | None = None
    """A string from which Task.from_ref rebuilds this handle in any process. It is None for the outbox."""

    @overload
    def result(self: Enqueued[Awaitable[R]], timeout: Duration | None = None) -> R: ...
    @overload
    def result(self, timeout: Duration | None = None) -> R_co: ...
    def result(self, timeout: Duration | None = None) -> Any:
        """Waits for the job to end, and returns the task's return value. The queue needs `keep_results`.

        It raises JobDead, NoResult, ValueNotStored or WaitTimeout. With a timeout of 0 it only looks the job up.
        """
        return self._value_of(_background.call_interruptibly(self._wait(timeout)))

    @overload
    async def result_async(self: Enqueued[Awaitable[R]], timeout: Duration | None = None) -> R: ...
    @overload
    async def result_async(self, timeout: Duration | None = None) -> R_co: ...
    async def result_async(self, timeout: Duration | None = None) -> Any:
        """Like result, without blocking the event loop. Cancelling the call does not affect the job."""
        return self._value_of(await asyncio.wrap_future(_background.submit(self._wait(timeout))))

    def __getstate__(self) -> Json:
        return asdict(self)

    def _bind(self, tasks: Tasks) -> Enqueued[R_co]:
        vars(self)["_tasks"] = tasks  # it is not a field, because asdict and pickle cannot copy a client
        return self

    def _owner(self) -> Tasks:
        tasks: Tasks | None = vars(self).get("_tasks")
        if tasks is None:
            raise RuntimeError("a copied or unpickled handle has no client; rebuild it with task.from_ref(handle.ref)")
        return tasks

    def _wait(self, timeout: Duration | None) -> Coroutine[Any, Any, Json]:
        if self.ref is None:
            raise RuntimeError("a job in the outbox has no name to wait for; let the task save its result instead")
        if split_ref(self.ref)[1] == RECORDED:
            raise RuntimeError("a recorded task does not run, so it has no result; use fanfold.testing.Broker")
        if split_ref(self.ref)[1].startswith(EAGER):
            return self._owner()._eager_ending(self.ref)
        return self._owner()._client._session.waits.wait(self.ref, None, timeout)

    def _value_of(self, shown: Json) -> object:
        if task_of(shown) not in (None, self.task):
            raise FanfoldError("not_found", f'job {self.name} is not a job of task "{self.task}"')
        value = value_of(job_info_of(shown))
        task = self._owner()._tasks.get(self.task)
        try:
            decoded = task._returns().decode(value) if task else value
            # A null from Go is an empty collection, but an absent value is not.
            if decoded is not None and "value" not in shown["result"]:
                raise Mismatch("the task returned no value")
            return decoded
        except Mismatch as error:
            problem = f'its value does not have the return type of task "{self.task}": {error}'
            raise FanfoldError("undecodable", f"job {self.name} has succeeded, but {problem}") from None


def _in_outbox(call: TaskCall[R], job_id: str) -> Enqueued[R]:
    return Enqueued(task=call.task, queue=call.queue, name=None, id=job_id, duplicate=None)


def _arguments_of(name: str, function: Callable[..., object]) -> Arguments:
    try:
        return Arguments(function)
    except TypeError as error:
        raise TypeError(f'task "{name}": {error}') from None
    except NameError as error:
        raise NameError(f'task "{name}": {error}; its module must import the parameter types at run time') from None


class Task(Generic[P, R]):
    """A function that can be enqueued. Calling it runs the function directly, without a broker."""

    def __init__(self, tasks: Tasks, function: Callable[P, R], name: str, queue: str, retries: Retries | None) -> None:
        """A task without `retries` is implemented by another program."""
        update_wrapper(self, function)
        self.name = name
        self.queue = queue
        self._tasks = tasks
        self._function = function
        self._remote = retries is None
        self._retries = retries or Retries({})
        self._options: JobOptions = {}
        self._arguments = cache(partial(_arguments_of, name, function))
        self._returns = cache(partial(return_codec, function))
        with suppress(NameError):  # the module may define a type further down, so the first use tries again
            self._arguments()

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        if self._remote:
            raise TypeError(f'task "{self.name}" is implemented by another program, so it can only be enqueued')
        return self._function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<Task {self.name}, queue {self.queue}>"

    if not TYPE_CHECKING:  # a type checker would accept any attribute

        def __getattr__(self, name):
            hint = f"; {CELERY_METHODS[name]}" if name in CELERY_METHODS else ""
            raise AttributeError(f'a task has no attribute "{name}"{hint}')

    def using(self, *, queue: str | None = None, **options: Unpack[JobOptions]) -> Task[P, R]:
        """Returns a copy of the task whose jobs have these options.

        `queue` must be the queue of some task, or one of the `extra_queues`, so that a worker takes its jobs.
        """
        check_options(options, JobOptions)
        changed = copy(self)
        changed.queue = self.queue if queue is None else queue
        changed._options = self._options | options
        return changed

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskCall[R]:
        """Checks and encodes the arguments, for Tasks.enqueue_batch or Tasks.declare_schedule."""
        if not self._tasks._has_queue(self.name, self.queue):
            raise ValueError(f'no task uses queue "{self.queue}"; to send jobs there, add it to extra_queues of Tasks')
        try:
            arguments, unset = self._arguments().encode(args, kwargs)
        except Mismatch as error:
            raise InvalidArguments(self.name, str(error)) from None
        return TaskCall(self.name, self.queue, arguments, self._options.copy(), unset)

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> Enqueued[R]:
        """Stores a job that runs the task. It raises InvalidArguments, or the errors of Fanfold.publish."""
        return self._tasks._enqueue([self.prepare(*args, **kwargs)], batch=False)[0]

    async def enqueue_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Enqueued[R]:
        """Like enqueue, without blocking the event loop."""
        return (await self._tasks._enqueue_async([self.prepare(*args, **kwargs)], batch=False))[0]

    def enqueue_tx(self, tx: Any, /, *args: P.args, **kwargs: P.kwargs) -> Enqueued[R]:
        """Writes the job into the outbox, in the caller's transaction. See publish_tx."""
        if self._tasks._recorded is not None or self._tasks.eager:
            return self.enqueue(*args, **kwargs)
        call = self.prepare(*args, **kwargs)
        table = self._tasks._outbox_table
        return _in_outbox(call, publish_tx(tx, call.queue, call.arguments, table=table, **call._publish_options()))

    async def enqueue_tx_async(self, tx: Any, /, *args: P.args, **kwargs: P.kwargs) -> Enqueued[R]:
        """Like enqueue_tx, for the connections of publish_tx_async."""
        if self._tasks._recorded is not None or self._tasks.eager:
            return await self.enqueue_async(*args, **kwargs)
        call = self.prepare(*args, **kwargs)
        table = self._tasks._outbox_table
        job_id = await publish_tx_async(tx, call.queue, call.arguments, table=table, **call._publish_options())
        return _in_outbox(call, job_id)

    def from_ref(self, ref: str) -> Enqueued[R]:
        """Rebuilds a handle from its `ref`, without a request. The handle's `id` and `duplicate` are None."""
        name, _ = split_ref(ref)
        queue = name.partition(":")[0]
        if not re.fullmatch(r"[^:]+:[0-9]+:[0-9]+", name) or not self._tasks._has_queue(self.name, queue):
            raise FanfoldError("not_found", f'{ref[:300]!r} is not the ref of a job in queue "{self.queue}"')
        handle: Enqueued[R] = Enqueued(task=self.name, queue=queue, name=name, id=None, duplicate=None, ref=ref)
        return handle._bind(self._tasks)

    def _keep_result(self, job: Job[bytes], returned: object) -> object:
        """Makes the function's return value the job's result, before middleware can replace it."""
        if returned is not None and inspect.isawaitable(returned):
            return self._keep_awaited(job, returned)
        return self._keep_value(job, returned.result() if isinstance(returned, Future) else returned)

    def _keep_value(self, job: Job[bytes], value: object) -> object:
        if job._lease.result and value is not None and not isinstance(value, BaseException):
            job._lease.result = encode_result(job.name, value, self._returns().encode)
        if not self._tasks._middleware and self._tasks._all_middleware():  # only the library's own cleanup follows
            note_return(job._lease, value)
        return value

    async def _keep_awaited(self, job: Job[bytes], work: Awaitable[object]) -> object:
        with ExitsForks():
            value = await result_of(work)  # it may be awaitable too, as some ORMs' models are
        return self._keep_value(job, value)

    def _run(self, job: Job[bytes], arguments: Json) -> object:
        with ExitsForks():
            returned = self._function(**arguments)  # type: ignore[call-arg]
        return self._keep_result(job, returned)


class Tasks:
    """The tasks of an application. Defining them makes no request."""

    def __init__(
        self,
        client: Fanfold | AsyncFanfold,
        *,
        queues: Mapping[str, QueueOptions] | None = None,
        middleware: Sequence[Middleware] = (),
        outbox_table: str = DEFAULT_TABLE,
        extra_queues: Iterable[str] = (),
        on_failure: OnFailure | None = None,
        eager: bool = False,
    ) -> None:
        """Both kinds of client support both the plain and the async methods.

        Args:
            queues: Settings by queue name. They apply only when a missing queue is created.
            middleware: Plain functions `f(job, call_next)` around every task, including async tasks.
            outbox_table: The table for enqueue_tx.
            extra_queues: Queues that are no task's default, for `using(queue=...)`. Workers take their jobs too.
            on_failure: A plain function `f(job, exception)`, which a worker calls for each attempt that fails.
            eager: Runs each task inside its enqueue, without a broker. A test can also set the attribute.
        """
        if isinstance(client, str | list):
            raise TypeError("the first argument must be a client, such as Fanfold(url)")
        if not all(callable(layer) and not is_async(layer) for layer in middleware):
            raise TypeError("the middleware of tasks must be plain functions, even for async tasks")
        if isinstance(extra_queues, str):
            raise TypeError(f"extra_queues is a list of names, such as [{extra_queues!r}]")
        check_on_failure(on_failure)
        self.eager = eager
        self._eager_endings: dict[str, Json] = {}  # by ref, the oldest first
        self._extra_queues = {_check_queue(queue, "extra_queues") for queue in extra_queues}
        self._on_failure = on_failure
        self._client = client
        self._queues = TaskQueues(client, creation_of(queues or {}, {}, {}))
        self._configured = set(queues or ())
        self._middleware = middleware
        self._outbox_table = outbox_table
        self._tasks: dict[str, Task[..., Any]] = {}
        self._recorded: list[TaskCall[Any]] | None = None  # see testing.record_tasks

    @property
    def eager(self) -> bool:
        """Whether each task runs inside its enqueue."""
        return self._eager

    @eager.setter
    def eager(self, eager: bool) -> None:
        if not isinstance(eager, bool):  # such as "0" from the environment
            raise TypeError(f"eager is {eager!r}; it must be True or False")
        self._eager = eager

    def task(
        self, *, queue: str, name: str | None = None, **retries: Unpack[RetryOptions]
    ) -> Callable[[Callable[P, R]], Task[P, R]]:
        """Makes a plain or async function a task. The default name is the function's, without its module."""
        own_retries = Retries(retries)
        return lambda function: self._define(function, name, queue, own_retries)

    def remote(self, *, queue: str, name: str | None = None) -> Callable[[Callable[P, R]], Task[P, R]]:
        """Declares a task that another program runs. Only the function's signature is used."""
        return lambda function: self._define(function, name, queue, None)

    def enqueue_batch(self, calls: Iterable[TaskCall[R]]) -> list[Enqueued[R]]:
        """Stores the jobs of any tasks. Each can fail alone, and a BatchError then says which ones did."""
        return self._enqueue(list(calls), batch=True)

    async def enqueue_batch_async(self, calls: Iterable[TaskCall[R]]) -> list[Enqueued[R]]:
        """Like enqueue_batch, without blocking the event loop."""
        return await self._enqueue_async(list(calls), batch=True)

    def declare_schedule(self, name: str, call: TaskCall[object], **timing: Unpack[ScheduleTiming]) -> Schedule:
        """Creates or updates a schedule that enqueues the call at each tick. It is safe to call at each start."""
        body = self._schedule_body(call, timing)
        if self.eager:
            problem = "schedules do not run in eager mode"
            log.warning("schedule %s is not declared, because %s", name, problem)
            return Schedule(name, call.queue, timing.get("cron"), timing.get("zone"), None, "held", problem, [], None)
        self._queues.ensure([call.queue])
        return _background.call(self._client._session.schedule("PUT", name, body=body), self._client._config.timeout)

    async def declare_schedule_async(
        self, name: str, call: TaskCall[object], **timing: Unpack[ScheduleTiming]
    ) -> Schedule:
        """Like declare_schedule, without blocking the event loop."""
        return await asyncio.to_thread(self.declare_schedule, name, call, **timing)

    def work(self, queues: Sequence[str] | None = None, **options: Unpack[WorkOptions]) -> None:
        """Runs tasks in this process until a shutdown, as subscribe does. `concurrency` applies to each queue.

        By default it works on all queues that have a task.
        """
        with on_signals(wanted=options.get("stop") is None):  # before asyncio.run installs its own SIGINT handler
            asyncio.run(self.work_async(queues, **options))

    async def work_async(self, queues: Sequence[str] | None = None, **options: Unpack[WorkOptions]) -> None:
        """Like work. Async tasks run on the caller's event loop."""
        if loading_application.get():  # the command's flags and its supervision would not apply
            raise RuntimeError('the worker command calls work itself; put this call under: if __name__ == "__main__":')
        if isinstance(queues, str):
            raise TypeError(f"queues is a list of names, such as [{queues!r}]")
        check_options(options, WorkOptions)
        await self._application(queues).work(options)

    def _attempt_limits(self, queue: str) -> dict[str, int]:
        tasks = [task for task in self._tasks.values() if task.queue == queue or queue in self._extra_queues]
        return {task.name: task._retries.max_attempts for task in tasks if task._retries.max_attempts}

    def _has_queue(self, task: str, queue: str) -> bool:
        if queue == self._tasks[task].queue or queue in self._extra_queues:
            return True
        if all(other.queue != queue for other in self._tasks.values()):
            self._load()  # a web process may not have imported the task that uses this queue
        return any(other.queue == queue for other in self._tasks.values())

    def _define(self, function: Callable[P, R], name: str | None, queue: str, retries: Retries | None) -> Task[P, R]:
        name = function.__name__ if name is None else name
        if not TASK_NAME.fullmatch(name):
            raise ValueError(f"the task name {name!r} is not valid; pass a name that matches {TASK_NAME.pattern}")
        _check_queue(queue, f'task "{name}"')
        if name in self._tasks:
            raise ValueError(f'task "{name}" is already defined in {self._tasks[name].__module__}; pass another name')
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f'task "{name}" contains a yield, so calling it would not run it')
        task = Task(self, function, name, queue, retries)
        self._tasks[name] = task
        return task

    def _encode(self, calls: list[TaskCall[R]]) -> list[Pending]:
        return self._client._encode(Message(call.arguments, **call._publish_options()) for call in calls)

    def _stored(self, call: TaskCall[R], job: Published) -> Enqueued[R]:
        job_id = call.options.get("id")
        handle: Enqueued[R] = Enqueued(
            task=call.task, queue=call.queue, name=job.name, id=job_id, duplicate=job.duplicate, ref=job.ref
        )
        return handle._bind(self)

    def _record(self, call: TaskCall[R], recorded: list[TaskCall[Any]]) -> Enqueued[R]:
        name = f"{call.queue}:0:{len(recorded)}"
        recorded.append(call)
        return self._stored(call, Published(name, False, f"{name}:{RECORDED}"))

    def _run_eagerly(self, calls: list[TaskCall[R]], wait: _inline.Wait) -> list[Enqueued[R]]:
        handles = []
        for call in calls:
            name = f"{call.queue}:0:0"
            ref = f"{name}:{EAGER}{secrets.token_hex(8)}"
            ending: Json = {"job": name, "task": call.task, "state": "finished", "deliveries": 1, "ending": "no_result"}
            if self._tasks[call.task]._remote:
                log.warning('task "%s" does not run in eager mode, because another program implements it', call.task)
            else:
                result = json.loads(_inline.run_job(self, call, name, wait).to_json())
                ending.update(ending="succeeded", result={**result, "finished_at": time.time() * 1000})
            self._eager_endings[ref] = ending
            if len(self._eager_endings) > MAX_EAGER_RESULTS:
                self._eager_endings.pop(next(iter(self._eager_endings)), None)
            handles.append(self._stored(call, Published(name, False, ref)))
        return handles

    async def _eager_ending(self, ref: str) -> Json:
        if ref not in self._eager_endings:
            raise FanfoldError("not_found", f"eager mode keeps only the last {MAX_EAGER_RESULTS} results of a process")
        return self._eager_endings[ref]

    def _enqueue(self, calls: list[TaskCall[R]], batch: bool) -> list[Enqueued[R]]:
        with _sending(calls):
            if self.eager and self._recorded is None:
                return _inline.from_plain_code(partial(self._run_eagerly, calls))
            messages = self._encode(calls)
            if self._recorded is not None:
                return [self._record(call, self._recorded) for call in calls]
            self._queues.ensure(call.queue for call in calls)
            return _background.call(self._publish(calls, messages, batch), self._client._config.timeout)

    async def _enqueue_async(self, calls: list[TaskCall[R]], batch: bool) -> list[Enqueued[R]]:
        if self._recorded is not None:
            return self._enqueue(calls, batch)
        with _sending(calls):
            if self.eager:
                return await _inline.from_async_code(partial(self._run_eagerly, calls))
            messages = self._encode(calls)
            await self._queues.ensure_async(call.queue for call in calls)
            return await _background.call_async(self._publish(calls, messages, batch), self._client._config.timeout)

    async def _publish(self, calls: list[TaskCall[R]], messages: list[Pending], batch: bool) -> list[Enqueued[R]]:
        session = self._client._session
        if not batch:
            return [self._stored(calls[0], await session.publish(calls[0].queue, messages[0]))]
        by_queue: dict[str, list[Pending]] = {}
        for call, message in zip(calls, messages, strict=True):
            by_queue.setdefault(call.queue, []).append(message)
        responses = await asyncio.gather(*(session.store(queue, pending) for queue, pending in by_queue.items()))
        remaining = {queue: iter(response) for queue, response in zip(by_queue, responses, strict=True)}
        results = [next(remaining[call.queue]) for call in calls]
        stored = [
            self._stored(call, job) for call, job in zip(calls, results, strict=True) if isinstance(job, Published)
        ]
        if len(stored) < len(results):
            raise BatchError(results)
        return stored

    def _schedule_body(self, call: TaskCall[object], timing: ScheduleTiming) -> str:
        _check_prepared(call)
        check_options(timing, ScheduleTiming)
        if self._recorded is not None:
            raise RuntimeError("record_tasks cannot record a schedule; test it with fanfold.testing.Broker")
        if unsupported := call.options.keys() - {"key", "headers"}:
            raise TypeError(f'a scheduled task cannot have the option "{min(unsupported)}"')
        job = call._publish_options()
        options: ScheduleOptions = {**timing, "key": job.get("key"), "headers": job["headers"], "encode": "json"}
        return encode_schedule(call.queue, call.arguments, options, None)

    def _application(self, queues: Sequence[str] | None) -> Application:
        """Checks the definitions for a worker."""
        self._load()
        if self.eager:
            log.warning("the tasks are in eager mode, so what they enqueue runs at once, and is never stored")
        local = [task for task in self._tasks.values() if not task._remote]
        if not local:
            raise ValueError("there are no tasks to run; import the modules that define them")
        for task in local:
            task._arguments()
        if unused := self._configured - {task.queue for task in self._tasks.values()} - self._extra_queues:
            raise ValueError(f'there are settings for queue "{min(unused)}", but no task uses it')
        known = {task.queue for task in local} | self._extra_queues
        if unknown := set(queues or ()) - known:
            raise ValueError(f'no task uses queue "{min(unknown)}"; choose from {sorted(known)}')
        # The plain handler runs async tasks too, but occupies a thread for each job.
        needs_threads = self._all_middleware() or not all(is_async(task._function) for task in local)
        return Application(
            self._queues,
            {queue: self._attempt_limits(queue) for queue in queues or sorted(known)},
            {task.name: task._retries for task in local},
            self._run if needs_threads else self._run_async,
            self._all_middleware(),
            self._on_failure,
        )

    def _run(self, job: Job[bytes]) -> Any:
        name = task_name_of(job)
        task = self._tasks.get(name)
        if task is None or task._remote:
            raise UnknownTask(name)
        try:
            arguments = task._arguments().decode(job.value, job.headers.get(UNSET_HEADER))
        except Mismatch as error:
            raise InvalidArguments(name, str(error)) from None
        job.arguments = arguments
        begin_attempt(job, task._retries, self._client)
        running_job.set(job)  # each job has its own context, so there is nothing to reset
        return self._call(partial(task._run, job, arguments))

    def _all_middleware(self) -> list[Middleware]:
        return list(self._middleware)

    def _call(self, function: Callable[[], object]) -> object:
        return function()

    def _load(self) -> None:
        """Is called before a worker looks at the tasks, so that a framework can define them."""

    async def _run_async(self, job: Job[bytes]) -> object:
        task = self._tasks.get(task_name_of(job))
        if task and task._retries.forbids_retry_after(job.attempt - 1):  # begin_attempt's lookup would block the loop
            running_job.set(job)
            result = await asyncio.to_thread(self._run, job)
        else:
            result = self._run(job)
        return await result if inspect.isawaitable(result) else result  # a plain task may have been defined later


def _check_queue(queue: str, where: str) -> str:
    if not TOPIC.fullmatch(queue):
        raise ValueError(f"{where}: {queue!r} is not a valid queue name")
    return queue


def _sending(calls: list[TaskCall[R]]) -> AbstractContextManager[None]:
    for call in calls:
        _check_prepared(call)
    queues = ",".join(sorted({call.queue for call in calls}))
    return sending(queues, {TASK_HEADER: calls[0].task} if len(calls) == 1 else None)


def _check_prepared(call: object) -> None:
    if not isinstance(call, TaskCall):
        raise TypeError(f"expected the result of a task's prepare(...), got {type(call).__name__}")
