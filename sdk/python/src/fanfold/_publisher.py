"""Encodes messages, and sends them until they are stored or that is no longer safe."""

import asyncio
import base64
import json
from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from time import monotonic
from urllib.parse import quote

from ._background import spawn
from ._transport import Transport, backoff
from ._wire import MAX_BATCH, Duration, FanfoldError, Json, duration, error_of

MAX_CHARACTERS = 1_000_000  # of a request with several messages


@dataclass(frozen=True)
class Message:
    """A job to publish."""

    data: object
    """A str is sent as text, bytes as they are, and anything else as JSON."""
    _: KW_ONLY
    key: str | None = None
    """Chooses the partition. A queue may also keep order, or have limits, by key."""
    id: str | None = None
    """A queue with `dedup_window` makes one job for each id."""
    delay: Duration | None = None
    priority: int | None = None
    """From 0 to 255, the highest first. The queue needs `priorities`."""
    ttl: Duration | None = None
    """How long the job may wait. The queue needs `ttl_headers`."""
    headers: Mapping[str, str] | None = None


@dataclass(frozen=True)
class Published:
    """A stored job."""

    name: str
    """Such as orders:0:17."""
    duplicate: bool
    """The queue with the topic's name already had a job with this id."""


class BatchError(FanfoldError):
    """Some messages of a batch have failed. `results` has an entry for each message, in their order."""

    def __init__(self, results: list[Published | FanfoldError]) -> None:
        failed = [result for result in results if isinstance(result, FanfoldError)]
        super().__init__("batch", f"{len(failed)} of {len(results)} messages have failed; the first: {failed[0]}")
        self.results = results
        self.args = (results,)  # for pickle


_to_json = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


def _value_of(data: object) -> tuple[str, Json]:
    if isinstance(data, str):
        return "text/plain", {"value": data}
    if isinstance(data, bytes | bytearray | memoryview):
        return "application/octet-stream", {"value": base64.b64encode(data).decode(), "value_encoding": "base64"}
    return "application/json", {"value": _to_json(data)}


class Pending:
    """A message whose caller waits. The caller's thread encodes it."""

    def __init__(self, message: Message, traceparent: str | None) -> None:
        if not isinstance(message, Message):
            raise TypeError(f"a batch has a {type(message).__name__}; wrap each job in Message(...)")
        content_type, fields = _value_of(message.data)
        headers = {"content-type": content_type, "traceparent": traceparent}
        for key, value in (message.headers or {}).items():
            headers[key.lower() if key.lower() in ("content-type", "traceparent") else key] = value
        fields.update(
            key=message.key,
            id=message.id,
            priority=message.priority,
            delay=duration("delay", message.delay),
            ttl=duration("ttl", message.ttl),
            headers=[{"key": key, "value": value} for key, value in headers.items() if value is not None],
        )
        self.json = json.dumps({name: value for name, value in fields.items() if value is not None})
        self.has_id = bool(message.id)
        self.since = monotonic()
        self.sending = False  # it is in a request that has no answer yet
        self.doubt: FanfoldError | None = None  # why an earlier attempt may have stored it
        self.alone = False  # it shared a request that was refused as a whole


class Outbox:
    """The messages on their way to one topic.

    There is one request at a time, so they keep their order, and those that come meanwhile share the next one.
    """

    def __init__(self, transport: Transport, topic: str) -> None:
        self.pending: OrderedDict[Pending, asyncio.Future[Published | FanfoldError]] = OrderedDict()
        self._transport = transport
        self._topic = topic
        self._path = f"/v1/topics/{quote(topic, safe='')}/batch"
        self._sender: asyncio.Task[None] | None = None
        self._last_error: FanfoldError | None = None

    async def publish(self, messages: list[Pending]) -> list[Published | FanfoldError]:
        loop = asyncio.get_running_loop()
        results = {message: loop.create_future() for message in messages}
        self.pending.update(results)
        if not self._sender or self._sender.done():
            self._sender = spawn(self._run())
        timer = loop.call_later(self._transport.config.timeout, self._expire, messages)
        try:
            return [await result for result in results.values()]
        finally:
            timer.cancel()
            for message in messages:  # the caller may have been cancelled
                self.pending.pop(message, None)

    async def _run(self) -> None:
        failures = 0
        while self.pending:
            await self._send(self._next_batch())
            failures = failures + 1 if self._last_error else 0
            if failures:
                await backoff(failures)

    def _next_batch(self) -> list[Pending]:
        batch: list[Pending] = []
        characters = 0
        for message in self.pending:
            characters += len(message.json)
            full = len(batch) == MAX_BATCH or characters > MAX_CHARACTERS
            if batch and (full or batch[0].alone or bool(batch[0].doubt) != bool(message.doubt)):
                break
            batch.append(message)
        return batch

    async def _send(self, batch: list[Pending]) -> None:
        # The broker refuses a repeat unless all queues of the topic would still find the duplicate.
        query = f"?repeat={duration('repeat', monotonic() - batch[0].since)}" if batch[0].doubt else ""
        body = '{"messages":[' + ",".join(message.json for message in batch) + "]}"
        for message in batch:
            message.sending = True
        answer = await self._transport.send("POST", self._path + query, body)
        self._last_error = None
        for i, message in enumerate(batch):
            message.sending = False
            if not isinstance(answer, FanfoldError):
                self._answered(message, answer["results"][i])
            elif len(batch) > 1 and answer.code in ("invalid", "too_large"):
                message.alone = True
            else:
                self._failed(message, answer)

    def _answered(self, message: Pending, result: Json) -> None:
        if "warning" in result:
            self._transport.warn_seldom(f"publish to {self._topic}: {result['warning']}")
        if "error" in result:
            self._failed(message, error_of(result["error"]))
        else:
            self._finish(message, Published(result["job"], result.get("duplicate", False)))

    def _failed(self, message: Pending, error: FanfoldError) -> None:
        if error.code == "uncertain":
            message.doubt = error
        if not error.temporary or (message.doubt and not message.has_id):
            self._give_up(message, error)
            return
        self._last_error = error
        self._transport.warn_seldom(f"publish to {self._topic}: {error}; trying again")

    def _expire(self, messages: list[Pending]) -> None:
        error = self._last_error or FanfoldError("unavailable", f"no answer in {self._transport.config.timeout} s")
        for message in messages:
            if message.sending:
                message.doubt = message.doubt or error
            self._give_up(message, error)

    def _give_up(self, message: Pending, cause: FanfoldError) -> None:
        text = f"the job may be stored: {message.doubt}" if message.doubt else str(cause)
        sure_code = "unavailable" if cause.code == "uncertain" else cause.code  # the doubt was about another message
        code = "uncertain" if message.doubt else sure_code
        self._finish(message, FanfoldError(code, f"publish to {self._topic}: {text}", cause))

    def _finish(self, message: Pending, result: Published | FanfoldError) -> None:
        waiting = self.pending.pop(message, None)
        if waiting and not waiting.cancelled():
            waiting.set_result(result)
