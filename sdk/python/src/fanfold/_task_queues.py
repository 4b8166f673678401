"""Creates the queues of tasks when they are first used, and subscribes to them."""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from . import _background
from ._background import WAKE_EVERY, spawn
from ._client import _Client
from ._clock import monotonic
from ._declare import body_of
from ._log import log
from ._options import Flag, QueueOptions
from ._signals import on_signals, signalled
from ._transport import Transport, backoff
from ._wire import FanfoldError, Json, queue_path
from ._worker import Worker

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


class Creation(NamedTuple):
    """The request bodies with which missing queues are created."""

    own: Json  # by queue
    common: Json  # for all other queues
    optional: Json  # the settings that a new queue gets too, if it can have them

    def body_for(self, queue: str) -> Json:
        body: Json = self.own.get(queue, self.common)
        return body


def creation_of(settings: Mapping[str, QueueOptions], common: QueueOptions, optional: QueueOptions) -> Creation:
    """A new queue gets its entry of `settings`, the `common` ones, and the `optional` ones if it can have them."""
    own = {queue: _creation_body(common | its) for queue, its in settings.items()}
    return Creation(own, _creation_body(common), body_of(optional))


# Returns the worker for a queue that exists, given its name and its delivery limit.
MakeWorker = Callable[[str, int | None], Worker]


class TaskQueues:
    """The queues of one Tasks object or Django backend."""

    def __init__(self, client: _Client, creation: Creation) -> None:
        self.client = client
        self.creation = creation
        self._ensured: set[str] = set()
        # Concurrent callers share one creation. The key includes the transport, which is new after a fork.
        self._creations: dict[tuple[Transport, str], asyncio.Task[FanfoldError | None]] = {}

    def ensure(self, queues: Iterable[str]) -> None:
        """Creates the missing queues. Only the first call for a queue makes requests."""
        for queue in queues:
            if queue not in self._ensured:
                _background.call(self._ensure(queue), self.client._config.timeout)

    async def ensure_async(self, queues: Iterable[str]) -> None:
        for queue in queues:
            if queue not in self._ensured:
                await _background.call_async(self._ensure(queue), self.client._config.timeout)

    async def _ensure(self, queue: str) -> None:
        transport = self.client._session.transport
        creation = self._creations.get((transport, queue))
        if creation is None or creation.done():
            creation = spawn(_create(transport, queue, self.creation.body_for(queue), self.creation.optional))
            self._creations[transport, queue] = creation
        await asyncio.wait([creation], timeout=transport.config.timeout + _background.OVERTIME / 2)
        if not creation.done():
            raise FanfoldError("unavailable", f'prepare queue "{queue}": no response in {transport.config.timeout} s')
        if error := creation.result():
            raise error
        self._ensured.add(queue)

    async def work(self, attempts: Mapping[str, Mapping[str, int]], make: MakeWorker, stop: Flag | None) -> None:
        """Subscribes to each queue of `attempts`. If one subscription fails, the others shut down.

        For each queue, `attempts` has the limits of those of its tasks that have one.
        """
        with on_signals(wanted=stop is None):
            subscriptions = [spawn(self._subscribe(queue, its, make, stop)) for queue, its in attempts.items()]
            try:
                for subscription in asyncio.as_completed(subscriptions):
                    if error := await subscription:
                        raise error
            finally:
                for running in subscriptions:
                    running.cancel()
                await asyncio.gather(*subscriptions, return_exceptions=True)

    async def _subscribe(
        self, queue: str, attempts: Mapping[str, int], make: MakeWorker, stop: Flag | None
    ) -> BaseException | None:
        """Returns the error, because a SystemExit in an asyncio task would cut off the other queues' jobs."""
        must_stop = signalled if stop is None else stop.is_set
        preparing = spawn(self._prepare(queue, attempts))
        try:
            while not preparing.done():
                if must_stop():
                    return None
                await asyncio.wait([preparing], timeout=WAKE_EVERY)
            await self.client._run_worker(make(queue, preparing.result()))
        except (Exception, SystemExit) as error:
            return error
        finally:
            preparing.cancel()
        return None

    async def _prepare(self, queue: str, attempts: Mapping[str, int]) -> int | None:
        """Waits through an outage until the queue exists. Returns its delivery limit, or else that of a new queue."""
        while queue not in self._ensured:
            try:
                await self.ensure_async([queue])
            except FanfoldError as error:
                if not error.temporary:
                    raise
        checking = _background.submit(_check_retries(self.client._session.transport, queue, attempts))
        return await asyncio.wrap_future(checking) or self.creation.body_for(queue).get("max_deliveries")
