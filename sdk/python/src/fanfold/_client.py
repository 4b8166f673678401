"""The two clients. Both pass their calls to the library's thread, and differ only in how they wait."""

from __future__ import annotations

import asyncio
import os
import ssl
import threading
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from concurrent import futures
from typing import TYPE_CHECKING, Any

from . import _background
from ._background import WAKE_EVERY, submit
from ._declare import declare
from ._history import JobInfo, job_info_of
from ._job import Job
from ._local_worker import LocalWorker
from ._message import Message, check_encode, encode_message, message_of
from ._middleware import is_async
from ._options import Encode, PublishOptions, QueueOptions, ScheduleOptions, SubscribeOptions, check_options
from ._publisher import Pending, Published
from ._schedules import Schedule, encode_schedule
from ._session import Advice, Depth, Session
from ._signals import on_signals
from ._spans import sending, trace_headers
from ._transport import Config, Transport
from ._wire import MAX_BATCH, Duration, T, seconds
from ._worker import Worker

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

Failed = Mapping[Job[Any], BaseException] | None
Handler = Callable[[Job[Any]], object]
BatchHandler = Callable[[list[Job[Any]]], Failed | Awaitable[Failed]]


def _release(loop: asyncio.AbstractEventLoop, transport: Transport) -> None:
    """Closes the connections of a client that was not closed, when it is collected or the process ends."""
    if not loop.is_closed() and not transport.closed:
        closing = asyncio.run_coroutine_threadsafe(transport.disconnect(), loop)
        if threading.current_thread() is threading.main_thread():
            futures.wait([closing], timeout=1)


def _awaited(work: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
    return asyncio.wrap_future(submit(work))


class _Client:
    def __init__(
        self,
        urls: str | Iterable[str] = "http://localhost:9094",
        *,
        user: str | None = None,
        password: str | Callable[[], str] | None = None,
        password_file: str | os.PathLike[str] | None = None,
        token: str | Callable[[], str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: Duration = 30,
        traceparent: Callable[[], str | None] | None = None,
        encode: Encode | None = None,
    ) -> None:
        """Makes a client, which connects when it is used.

        Args:
            urls: The HTTP ports of some nodes.
            password: A function is called again after the broker has refused its result.
            password_file: A file with the password. It is read again after the broker has refused the password.
            token: A bearer token. A function is called for each request, so it should cache its token.
            tls: For https: the authorities to trust, and a certificate to log in with.
            timeout: How long a call keeps trying. Workers never give up.
            traceparent: Returns the caller's W3C trace context, which becomes a header of each published job.
                OpenTelemetry needs no such function.
            encode: Converts the data of each published job, unless the call has this option too.
        """
        addresses = [urls] if isinstance(urls, str) else list(urls)
        self._config = Config(
            urls=addresses,
            user=user,
            password=password,
            password_file=password_file,
            token=token,
            tls=tls,
            timeout=seconds("timeout", timeout),
        )
        self._traceparent = traceparent
        self._default_encode = check_encode(encode)
        self._sessions: dict[asyncio.AbstractEventLoop, Session] = {}

    @property
    def _session(self) -> Session:
        loop = _background.loop()  # a new one after a fork
        if loop not in self._sessions:
            session = self._sessions.setdefault(loop, Session(self._config))
            # After a fork, the first enqueue may be the first request, and needs the level for its retry token.
            session.transport.feature_level = max(one.transport.feature_level for one in self._sessions.values())
            weakref.finalize(self, _release, loop, session.transport)
            weakref.finalize(self, _release, loop, session.waits.transport)
        return self._sessions[loop]

    def _encode(self, messages: Iterable[Message], encode: Encode | None = None) -> list[Pending]:
        trace = trace_headers(self._traceparent)
        return [Pending(encode_message(message, trace, encode or self._default_encode)) for message in messages]

    async def _work_async(
        self, topic: str, handler: Callable[[Any], object], batch_size: int | None, options: SubscribeOptions
    ) -> None:
        check_options(options, SubscribeOptions)
        worker = LocalWorker(self._session.transport, topic, handler, batch_size, asyncio.get_running_loop(), **options)
        with on_signals(wanted=options.get("stop") is None):
            await self._run_worker(worker)

    async def _run_worker(self, worker: Worker) -> None:
        done = _awaited(self._session.work(worker))
        try:
            while not done.done():
                await asyncio.wait([done], timeout=WAKE_EVERY)
        finally:
            worker.stop()
            await done  # a second cancellation ends this wait, and the worker
        if worker.failure:
            raise worker.failure


class Fanfold(_Client):
    """A client for plain code. Threads may share it, and it goes on working after a fork."""

    def declare(self, topic: str, *, group: str | None = None, **settings: Unpack[QueueOptions]) -> None:
        """Creates a queue, or changes the given settings. Each group is a queue that gets all jobs of the topic."""
        self._call(declare(self._session.transport, topic, group, settings))

    def publish(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """Stores a job: a str as text, bytes as they are, and anything else as JSON.

        After a FanfoldError with the code "uncertain" the job may be stored. After any other it is not.
        """
        with sending(topic, options.get("headers")):
            [message] = self._encode([message_of(data, options)])
            return self._call(self._session.publish(topic, message))

    def publish_batch(
        self, topic: str, messages: Iterable[Message], *, encode: Encode | None = None
    ) -> list[Published]:
        """Stores any number of jobs. Each can fail alone, and a BatchError then says which ones did."""
        with sending(topic):
            return self._call(self._session.publish_batch(topic, self._encode(messages, encode)))

    def subscribe(self, topic: str, handler: Handler, **options: Unpack[SubscribeOptions]) -> None:
        """Runs a plain or async handler for each job. A return is an ack, and an exception is a nack.

        It returns when a shutdown has finished the running jobs. It waits through outages, and raises
        errors that waiting cannot cure.
        """
        self._work(topic, handler, None, options)

    def subscribe_batch(
        self, topic: str, handler: BatchHandler, *, batch_size: int = MAX_BATCH, **options: Unpack[SubscribeOptions]
    ) -> None:
        """Like subscribe, for the jobs that are ready together. The handler returns {failed job: exception}."""
        self._work(topic, handler, batch_size, options)

    def job(self, name: str, *, group: str | None = None) -> JobInfo:
        """Looks a job up by its name, such as orders:0:17, or its ref. Returns its state, attempts and result."""
        return self._call(self._session.job(name, group))

    def wait(self, name: str, *, timeout: Duration | None = None, group: str | None = None) -> JobInfo:
        """Like job, but waits until the job has an `ending`, even through an outage. It can raise WaitTimeout."""
        return job_info_of(_background.call_interruptibly(self._session.waits.wait(name, group, timeout)))

    def cancel(self, name: str, *, group: str | None = None, running: bool = False) -> JobInfo:
        """Cancels a waiting job. With `running`, it also cancels a job that a worker has, and stops its handler."""
        return self._call(self._session.change_job(name, "/cancel", group, running=running))

    def retry(self, name: str, *, group: str | None = None, republish: bool = False) -> JobInfo:
        """Delivers a dead job again. `republish` allows a copy that the topic's other queues get too."""
        return self._call(self._session.change_job(name, "/retry", group, republish=republish))

    def declare_schedule(self, name: str, topic: str, data: object, **options: Unpack[ScheduleOptions]) -> Schedule:
        """Creates or updates a schedule that publishes `data` at each tick. It is safe to call at each start."""
        body = encode_schedule(topic, data, options, self._default_encode)
        return self._call(self._session.schedule("PUT", name, body=body))

    def describe_schedule(self, name: str) -> Schedule:
        """Returns a schedule with its next ticks and its last job."""
        return self._call(self._session.schedule("GET", name))

    def pause_schedule(self, name: str) -> Schedule:
        """Stops a schedule until it is resumed. The ticks in between get no jobs."""
        return self._call(self._session.schedule("POST", name, "/pause"))

    def resume_schedule(self, name: str) -> Schedule:
        """Resumes a paused schedule."""
        return self._call(self._session.schedule("POST", name, "/resume"))

    def run_schedule(self, name: str) -> Schedule:
        """Publishes one extra job now, even during a pause. The result's `last_job` is its name."""
        return self._call(self._session.schedule("POST", name, "/run"))

    def delete_schedule(self, name: str) -> None:
        """Deletes a schedule. The jobs that it has published stay."""
        self._call(self._session.schedule("DELETE", name))

    def list_schedules(self) -> Iterator[Schedule]:
        """Yields all schedules, and fetches them page by page."""
        after: str | None = ""
        while after is not None:
            page, after = self._call(self._session.schedules(after))
            yield from page

    def depth(self, topic: str, *, group: str | None = None) -> Depth:
        """Counts the jobs of a queue."""
        return self._call(self._session.depth(topic, group))

    def advice(self, topic: str, *, group: str | None = None) -> Advice:
        """Says how many workers to run."""
        return self._call(self._session.advice(topic, group))

    def close(self) -> None:
        """Shuts the workers down, waits for them and for open publishes, and closes the connections."""
        submit(self._session.close()).result()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return _background.call(work, self._config.timeout)

    def _work(
        self, topic: str, handler: Callable[[Any], object], batch_size: int | None, options: SubscribeOptions
    ) -> None:
        with on_signals(wanted=options.get("stop") is None):
            if is_async(handler):
                asyncio.run(self._work_async(topic, handler, batch_size, options))
                return
            check_options(options, SubscribeOptions)
            worker = LocalWorker(self._session.transport, topic, handler, batch_size, None, **options)
            done = submit(self._session.work(worker))
            try:
                while not done.done():
                    futures.wait([done], timeout=WAKE_EVERY)
            finally:
                worker.stop()
                done.result()
        if worker.failure:
            raise worker.failure


class AsyncFanfold(_Client):
    """A client for asyncio, with the methods of Fanfold. It is not bound to one event loop."""

    async def declare(self, topic: str, *, group: str | None = None, **settings: Unpack[QueueOptions]) -> None:
        """See Fanfold.declare."""
        await self._call(declare(self._session.transport, topic, group, settings))

    async def publish(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """See Fanfold.publish. If the call is cancelled, the job may be stored."""
        with sending(topic, options.get("headers")):
            [message] = self._encode([message_of(data, options)])
            return await self._call(self._session.publish(topic, message))

    async def publish_batch(
        self, topic: str, messages: Iterable[Message], *, encode: Encode | None = None
    ) -> list[Published]:
        """See Fanfold.publish_batch."""
        with sending(topic):
            return await self._call(self._session.publish_batch(topic, self._encode(messages, encode)))

    async def subscribe(self, topic: str, handler: Handler, **options: Unpack[SubscribeOptions]) -> None:
        """See Fanfold.subscribe. Cancelling the call also begins a shutdown."""
        await self._work_async(topic, handler, None, options)

    async def subscribe_batch(
        self, topic: str, handler: BatchHandler, *, batch_size: int = MAX_BATCH, **options: Unpack[SubscribeOptions]
    ) -> None:
        """See Fanfold.subscribe_batch."""
        await self._work_async(topic, handler, batch_size, options)

    async def job(self, name: str, *, group: str | None = None) -> JobInfo:
        """See Fanfold.job."""
        return await self._call(self._session.job(name, group))

    async def wait(self, name: str, *, timeout: Duration | None = None, group: str | None = None) -> JobInfo:
        """See Fanfold.wait. Cancelling the call does not affect the job."""
        return job_info_of(await _awaited(self._session.waits.wait(name, group, timeout)))

    async def cancel(self, name: str, *, group: str | None = None, running: bool = False) -> JobInfo:
        """See Fanfold.cancel."""
        return await self._call(self._session.change_job(name, "/cancel", group, running=running))

    async def retry(self, name: str, *, group: str | None = None, republish: bool = False) -> JobInfo:
        """See Fanfold.retry."""
        return await self._call(self._session.change_job(name, "/retry", group, republish=republish))

    async def declare_schedule(
        self, name: str, topic: str, data: object, **options: Unpack[ScheduleOptions]
    ) -> Schedule:
        """See Fanfold.declare_schedule."""
        body = encode_schedule(topic, data, options, self._default_encode)
        return await self._call(self._session.schedule("PUT", name, body=body))

    async def describe_schedule(self, name: str) -> Schedule:
        """See Fanfold.describe_schedule."""
        return await self._call(self._session.schedule("GET", name))

    async def pause_schedule(self, name: str) -> Schedule:
        """See Fanfold.pause_schedule."""
        return await self._call(self._session.schedule("POST", name, "/pause"))

    async def resume_schedule(self, name: str) -> Schedule:
        """See Fanfold.resume_schedule."""
        return await self._call(self._session.schedule("POST", name, "/resume"))

    async def run_schedule(self, name: str) -> Schedule:
        """See Fanfold.run_schedule."""
        return await self._call(self._session.schedule("POST", name, "/run"))

    async def delete_schedule(self, name: str) -> None:
        """See Fanfold.delete_schedule."""
        await self._call(self._session.schedule("DELETE", name))

    async def list_schedules(self) -> AsyncIterator[Schedule]:
        """See Fanfold.list_schedules. Use it with `async for`."""
        after: str | None = ""
        while after is not None:
            page, after = await self._call(self._session.schedules(after))
            for schedule in page:
                yield schedule

    async def depth(self, topic: str, *, group: str | None = None) -> Depth:
        """See Fanfold.depth."""
        return await self._call(self._session.depth(topic, group))

    async def advice(self, topic: str, *, group: str | None = None) -> Advice:
        """See Fanfold.advice."""
        return await self._call(self._session.advice(topic, group))

    async def close(self) -> None:
        """See Fanfold.close."""
        await _awaited(self._session.close())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return await _background.call_async(work, self._config.timeout)
