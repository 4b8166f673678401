"""What a client does in the library's thread."""

import asyncio
import json
from dataclasses import dataclass
from urllib.parse import quote

from ._background import spawn
from ._history import JobInfo, job_info_of
from ._log import log
from ._options import QueueOptions
from ._publisher import BatchError, Outbox, Pending, Published
from ._transport import Config, Transport
from ._wire import FanfoldError, duration, queue_path
from ._worker import Worker, current_worker

DURATIONS = ("visibility", "max_running_time", "backoff", "max_backoff", "dedup_window", "ttl")


@dataclass(frozen=True)
class Depth:
    """How many jobs are in each state."""

    ready: int
    locked: int
    delayed: int
    blocked: int
    dead_letters: int | None
    """None if the queue has no dead letters, or if they could not be counted."""


@dataclass(frozen=True)
class Advice:
    """How many workers a queue needs."""

    workers: int
    workers_needed: int
    state: str
    text: str


class Session:
    """The state of one client in one process."""

    def __init__(self, config: Config) -> None:
        self.transport = Transport(config)
        self._outboxes: dict[str, Outbox] = {}
        self._workers: dict[Worker, asyncio.Task[None]] = {}

    async def declare(self, topic: str, group: str | None, settings: QueueOptions) -> None:
        body = {name: duration(name, value) if name in DURATIONS else value for name, value in settings.items()}
        if "start" in body:
            body["from"] = body.pop("start")
        if isinstance(body.get("max_length"), int):
            body["max_length"] = str(body["max_length"])
        made = await self.transport.call("PUT", queue_path(topic, group), json.dumps(body))
        for note in made.get("notes") or ():
            log.warning("declare %s: %s", topic, note)

    async def publish(self, topic: str, message: Pending) -> Published:
        [result] = await self._store(topic, [message])
        if isinstance(result, FanfoldError):
            raise result
        return result

    async def publish_batch(self, topic: str, messages: list[Pending]) -> list[Published]:
        results = await self._store(topic, messages)
        stored = [result for result in results if isinstance(result, Published)]
        if len(stored) < len(results):
            raise BatchError(results)
        return stored

    async def job(self, name: str, group: str | None) -> JobInfo:
        if not isinstance(name, str) or not name:
            raise TypeError(f"name is {name!r}; it must be the name of a job, such as orders:0:17")
        query = "" if group is None else f"?group={quote(group, safe='')}"
        return job_info_of(await self.transport.call("GET", f"/v1/jobs/{quote(name, safe='')}{query}"))

    async def depth(self, topic: str, group: str | None) -> Depth:
        queue = await self.transport.call("GET", queue_path(topic, group))
        counts = {state: queue[state] for state in ("ready", "locked", "delayed", "blocked")}
        if None in counts.values():
            raise FanfoldError("unavailable", f"{topic} cannot be counted now: {'; '.join(queue['advice'])}")
        return Depth(**counts, dead_letters=queue.get("dead_letters"))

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
        if current_worker.get() in self._workers:
            raise RuntimeError("close waits for the handlers, so a handler cannot call it; set subscribe's stop")
        await asyncio.gather(*self._workers.values(), return_exceptions=True)
        results = [result for outbox in self._outboxes.values() for result in outbox.pending.values()]
        await asyncio.gather(*results, return_exceptions=True)
        await self.transport.close()

    async def _store(self, topic: str, messages: list[Pending]) -> list[Published | FanfoldError]:
        outbox = self._outboxes.get(topic) or Outbox(self.transport, topic)
        self._outboxes[topic] = outbox
        try:
            return await outbox.publish(messages)
        finally:
            if not outbox.pending and self._outboxes.get(topic) is outbox:
                del self._outboxes[topic]
