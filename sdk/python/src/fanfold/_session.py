"""What a client does in the library's thread."""

import asyncio
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from ._background import spawn
from ._handlers import current_worker
from ._history import JobInfo, job_info_of
from ._log import log
from ._publisher import BatchError, Outbox, Pending, Published
from ._schedules import Schedule, schedule_of, schedule_path
from ._transport import Config, Transport
from ._waits import Waits, lookup_path, split_ref
from ._wire import FanfoldError, queue_path
from ._worker import Worker


@dataclass(frozen=True)
class Depth:
    """How many jobs are in each state."""

    ready: int
    locked: int
    delayed: int
    blocked: int
    dead_letters: int | None
    """None if the queue has no dead letters, or if they could not be counted."""
    retrying: int | None = field(default=None, compare=False)
    """The part of `delayed` that waits for a retry, or None if the brokers do not report it."""


@dataclass(frozen=True)
class Advice:
    """How many workers a queue needs."""

    workers: int
    workers_needed: int
    state: str
    text: str


def _job_path(name: str, action: str, group: str | None, **flags: bool) -> str:
    query = {flag: "true" for flag, value in flags.items() if value}
    if group is not None:
        query["group"] = group
    return f"/v1/jobs/{quote(name, safe='')}{action}?{urlencode(query, quote_via=quote)}".removesuffix("?")


class Session:
    """The state of one client in one process."""

    def __init__(self, config: Config) -> None:
        self.transport = Transport(config)
        self.waits = Waits(config)
        self._outboxes: dict[str, Outbox] = {}
        self._workers: dict[Worker, asyncio.Task[None]] = {}

    async def publish(self, topic: str, message: Pending) -> Published:
        [result] = await self.store(topic, [message])
        if isinstance(result, FanfoldError):
            raise result
        return result

    async def publish_batch(self, topic: str, messages: list[Pending]) -> list[Published]:
        results = await self.store(topic, messages)
        stored = [result for result in results if isinstance(result, Published)]
        if len(stored) < len(results):
            raise BatchError(results)
        return stored

    async def job(self, name: str, group: str | None) -> JobInfo:
        return job_info_of(await self.transport.call("GET", lookup_path(name, group)))

    async def change_job(self, ref: str, action: str, group: str | None, **flags: bool) -> JobInfo:
        name, identity = split_ref(ref)
        if identity:  # only a lookup checks it
            await self.job(ref, group)
        path = _job_path(name, action, group, **flags)
        shown = await self.transport.call("POST", path, repeatable=False)
        if action == "/cancel":  # a cancelled job is not dead, even if the node cannot check the dead letters yet
            shown["may_be_dead"] = False
        return job_info_of(shown)

    async def schedule(self, method: str, name: str, action: str = "", body: str = "") -> Schedule:
        # A second run would publish a second job, and a late copy of a pause could undo a later resume.
        repeatable = method in ("GET", "PUT")
        shown = await self.transport.call(method, schedule_path(name, action), body, repeatable=repeatable)
        if method == "PUT" and shown.get("warning"):
            log.warning("schedule %s: %s", name, shown["warning"])
        return schedule_of(shown)

    async def schedules(self, after: str) -> tuple[list[Schedule], str | None]:
        """Returns one page, and the `after` of the next page if there is one."""
        page = await self.transport.call("GET", "/v1/schedules" + (after and f"?after={quote(after, safe='')}"))
        return [schedule_of(shown) for shown in page["schedules"]], page.get("next") or None

    async def depth(self, topic: str, group: str | None) -> Depth:
        queue = await self.transport.call("GET", queue_path(topic, group))
        counts = {state: queue[state] for state in ("ready", "locked", "delayed", "blocked")}
        if None in counts.values():
            raise FanfoldError("unavailable", f"{topic} cannot be counted now: {'; '.join(queue['advice'])}")
        return Depth(**counts, dead_letters=queue.get("dead_letters"), retrying=queue.get("retrying"))

    async def advice(self, topic: str, group: str | None) -> Advice:
        scaling = (await self.transport.call("GET", queue_path(topic, group))).get("scaling")
        if not scaling:
            raise FanfoldError("unavailable", f"the broker has no advice for {topic} now")
        return Advice(scaling["consumers"], scaling["consumers_needed"], scaling["state"], scaling["advice"])

    async def work(self, worker: Worker) -> None:
        self._workers[worker] = spawn(worker.run())
        try:
            await self._workers[worker]
        finally:
            del self._workers[worker]

    async def close(self, at_once: bool = False) -> None:
        for worker in self._workers:
            worker.stop(at_once)
        if isinstance(caller := current_worker.get(), Worker) and caller in self._workers:
            raise RuntimeError("close waits for the handlers, so a handler cannot call it; set subscribe's stop")
        await asyncio.gather(*self._workers.values(), return_exceptions=True)
        results = [result for outbox in self._outboxes.values() for result in outbox.pending.values()]
        await asyncio.gather(*results, return_exceptions=True)
        await self.transport.close()
        await self.waits.transport.close()

    async def store(self, topic: str, messages: list[Pending]) -> list[Published | FanfoldError]:
        outbox = self._outboxes.get(topic) or Outbox(self.transport, topic)
        self._outboxes[topic] = outbox
        try:
            return await outbox.publish(messages)
        finally:
            if not outbox.pending and self._outboxes.get(topic) is outbox:
                del self._outboxes[topic]
