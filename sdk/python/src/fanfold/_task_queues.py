"""Creates the queues of tasks when they are first used, and subscribes to them."""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress

from . import _background
from ._background import WAKE_EVERY, spawn, submit
from ._client import Handler, _Client
from ._clock import monotonic
from ._declare import body_of
from ._log import log
from ._options import OnFailure, QueueOptions, SubscribeOptions
from ._signals import on_signals, signalled
from ._transport import Transport, backoff
from ._wire import FanfoldError, Json, queue_path
from ._worker import failure_hook, runs_tasks

RETRIES: QueueOptions = {"max_deliveries": 17, "backoff": 10, "max_backoff": 3600}  # about eight hours
SHORT_RETRIES = 600  # seconds; a rolling deploy can take this long
KEEP_DELETED = {"if_deleted": "refuse"}
KEEP_EXISTING = {"if_exists": "keep"}


def _creation_body(settings: QueueOptions) -> Json:
    if "start" in settings or "if_deleted" in settings:
        raise TypeError("Tasks never recreates a deleted queue, so start and if_deleted are only for declare")
    return body_of(settings if "retry_for" in settings else RETRIES | settings) | KEEP_DELETED


async def _create_if_missing(transport: Transport, queue: str, body: Json) -> Json:
    path = queue_path(queue, None)
    try:
        made = await transport.call("PUT", path, json.dumps(body | KEEP_EXISTING))
    except FanfoldError as error:
        if error._unknown_field != "if_exists":
            raise
        made = await _create_in_steps(transport, path, body)
    for note in made.get("notes", ()):
        log.warning('queue "%s": %s', queue, note)
    return made


async def _create_with_optional(transport: Transport, queue: str, body: Json, optional: Json) -> None:
    """Leaves the `optional` settings out if the cluster refuses them. They do not apply to an existing queue."""
    if optional.keys() <= body.keys():
        await _create_if_missing(transport, queue, body)
        return
    with suppress(FanfoldError):  # the creation meets the same error, unless it is temporary
        found = await transport.call("PUT", f"{queue_path(queue, None)}&dry_run=true", json.dumps(KEEP_DELETED))
        optional = {} if found["existed"] else optional
    try:
        await _create_if_missing(transport, queue, optional | body)
    except FanfoldError as refusal:
        if refusal.temporary or not optional:
            raise
        if not (await _create_if_missing(transport, queue, body))["existed"]:
            log.warning('queue "%s" was created without %s: %s', queue, " and ".join(optional), refusal)


async def _create_in_steps(transport: Transport, path: str, body: Json) -> Json:
    """Creates a queue on Fanfold 0.6, whose PUT cannot be conditional."""
    found = await transport.call("PUT", f"{path}&dry_run=true", json.dumps(KEEP_DELETED))
    if found["existed"]:
        return found
    made = await transport.call("PUT", path, json.dumps(body), repeatable=False)
    if made["existed"] and made["changes"]:  # someone else created the queue between the two requests
        theirs = {change["what"]: change["before"] for change in made["changes"]}
        await transport.call("PUT", path, json.dumps({"configs": theirs, **KEEP_DELETED}))
    return made


async def _create(transport: Transport, queue: str, body: Json, optional: Json) -> FanfoldError | None:
    """Returns the error instead of raising it, because every caller may have stopped waiting."""
    deadline = monotonic() + transport.config.timeout
    failures = 0
    while True:
        try:
            await _create_with_optional(transport, queue, body, optional)
            return None
        except FanfoldError as error:
            if error.code == "denied":  # the producer or worker role; a publish or take reports a missing queue
                return None
            if error._was_deleted:
                return FanfoldError(
                    error.code,
                    f'queue "{queue}" was deleted while its topic stayed, so its finished jobs would run again; '
                    f"create it with: fanfold queue create {queue} --retry-for 8h "
                    "--from end (which skips all jobs in the topic) or --from beginning (which runs them all)",
                )
            if not error.temporary or monotonic() >= deadline:
                code = "unavailable" if error.code == "uncertain" else error.code  # no job has been sent
                return FanfoldError(code, f'prepare queue "{queue}": {error}', error)
        await backoff(failures)
        failures += 1


async def _check_retries(transport: Transport, queue: str, attempts: Mapping[str, int]) -> int | None:
    """Warns of short retries. Returns the queue's delivery limit, or None if the broker does not report it.

    `attempts` has the limits of the tasks that have one.
    """
    try:
        found = await transport.call("PUT", f"{queue_path(queue, None)}&dry_run=true", json.dumps(KEEP_EXISTING))
    except FanfoldError as error:
        log.info('cannot check for how long queue "%s" retries a failed job: %s', queue, error)
        return None
    if "retries" not in found:  # the queue does not exist, which the subscription reports
        return None
    limit: int = found["retries"]["max_deliveries"]
    lasts = found["retries"]["period_ms"] / 1000
    if limit > 0 and lasts < SHORT_RETRIES:
        log.warning(
            'queue "%s" retries a failed job for only %d seconds, so a deploy or a short outage can turn jobs into '
            "dead letters; run: fanfold queue create %s --retry-for 8h --backoff 10s",
            queue,
            lasts,
            queue,
        )
    for task, most in attempts.items():
        if 0 < limit < most:
            log.warning('task "%s" allows %d attempts, but queue "%s" allows only %d', task, most, queue, limit)
    return limit


class TaskQueues:
    """The queues of one Tasks object or Django backend."""

    def __init__(
        self,
        client: _Client,
        settings: Mapping[str, QueueOptions],
        common: QueueOptions,
        optional: QueueOptions | None = None,
    ) -> None:
        """A new queue gets its entry of `settings`, the `common` ones, and the `optional` ones if it can have them."""
        self._client = client
        self._optional = body_of(optional or {})
        self._common = _creation_body(common)
        self._bodies = {queue: _creation_body(common | own) for queue, own in settings.items()}
        self._ensured: set[str] = set()
        # Concurrent callers share one creation. The key includes the transport, which is new after a fork.
        self._creations: dict[tuple[Transport, str], asyncio.Task[FanfoldError | None]] = {}
        self._limits: dict[str, Future[int | None]] = {}

    def delivery_limit(self, queue: str) -> int | None:
        """Returns the limit that the worker has read at startup, or else the limit for a new queue. It may block."""
        return self._limits[queue].result() or self._bodies.get(queue, self._common).get("max_deliveries")

    def ensure(self, queues: Iterable[str]) -> None:
        """Creates the missing queues. Only the first call for a queue makes requests."""
        for queue in queues:
            if queue not in self._ensured:
                _background.call(self._ensure(queue), self._client._config.timeout)

    async def ensure_async(self, queues: Iterable[str]) -> None:
        for queue in queues:
            if queue not in self._ensured:
                await _background.call_async(self._ensure(queue), self._client._config.timeout)

    async def _ensure(self, queue: str) -> None:
        transport = self._client._session.transport
        creation = self._creations.get((transport, queue))
        if creation is None or creation.done():
            creation = spawn(_create(transport, queue, self._bodies.get(queue, self._common), self._optional))
            self._creations[transport, queue] = creation
        await asyncio.wait([creation], timeout=transport.config.timeout + _background.OVERTIME / 2)
        if not creation.done():
            raise FanfoldError("unavailable", f'prepare queue "{queue}": no response in {transport.config.timeout} s')
        if error := creation.result():
            raise error
        self._ensured.add(queue)

    async def work(
        self,
        handlers: Mapping[str, Handler],
        options: SubscribeOptions,
        on_failure: OnFailure | None,
        attempts: Callable[[str], Mapping[str, int]],
    ) -> None:
        """Subscribes to each queue. If one subscription fails, the others shut down.

        `attempts` returns the limits of those of a queue's tasks that have one.
        """

        async def subscribe(queue: str) -> BaseException | None:
            runs_tasks.set(True)
            failure_hook.set(on_failure)
            return await self._subscribe(queue, handlers[queue], options, attempts(queue))

        with on_signals(wanted=options.get("stop") is None):
            subscriptions = [spawn(subscribe(queue)) for queue in handlers]
            try:
                for subscription in asyncio.as_completed(subscriptions):
                    if error := await subscription:
                        raise error
            finally:
                for running in subscriptions:
                    running.cancel()
                await asyncio.gather(*subscriptions, return_exceptions=True)

    async def _subscribe(
        self, queue: str, handler: Handler, options: SubscribeOptions, attempts: Mapping[str, int]
    ) -> BaseException | None:
        """Returns the error, because a SystemExit in an asyncio task would cut off the other queues' jobs."""
        try:
            if await self._wait_for_queue(queue, options):
                self._limits[queue] = submit(_check_retries(self._client._session.transport, queue, attempts))
                try:
                    await self._client._work_async(queue, handler, None, options)
                finally:
                    self._limits[queue].cancel()
        except (Exception, SystemExit) as error:
            return error
        return None

    async def _wait_for_queue(self, queue: str, options: SubscribeOptions) -> bool:
        """Waits through an outage. Returns False if the worker is stopped first."""
        stop = options.get("stop")
        must_stop = signalled if stop is None else stop.is_set
        attempt = spawn(self.ensure_async([queue]))
        try:
            while not must_stop():
                await asyncio.wait([attempt], timeout=WAKE_EVERY)
                if not attempt.done():
                    continue
                error = attempt.exception()
                if error is None:
                    return True
                if not (isinstance(error, FanfoldError) and error.temporary):
                    raise error
                attempt = spawn(self.ensure_async([queue]))
            return False
        finally:
            attempt.cancel()
