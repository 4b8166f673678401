"""Sends messages until they are stored or that is no longer safe."""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass
from time import monotonic
from urllib.parse import quote

from ._background import spawn
from ._message import Encoded
from ._transport import Transport, backoff
from ._wire import MAX_BATCH, FanfoldError, Json, broker_too_old, duration, error_of

MAX_BYTES = 1_000_000  # of a request with several messages
SLOW = 1.0  # after this time a request no longer holds up the messages with other keys
MAX_REQUESTS = 16


@dataclass(frozen=True)
class Published:
    """A stored job."""

    name: str
    """Such as orders:0:17."""
    duplicate: bool | None
    """True if the queue with the topic's name already had a job with this id, so that this one will not run.

    None if that job may come from an earlier, uncertain attempt of this same call.
    """


class BatchError(FanfoldError):
    """Some messages of a batch have failed. `results` has an entry for each message, in their order."""

    def __init__(self, results: list[Published | FanfoldError]) -> None:
        failed = [result for result in results if isinstance(result, FanfoldError)]
        super().__init__("batch", f"{len(failed)} of {len(results)} messages have failed; the first: {failed[0]}")
        self.results = results
        self.args = (results,)  # for pickle


class Pending:
    """A message whose caller waits."""

    def __init__(self, message: Encoded) -> None:
        self.json = message.json
        self.size = message.size
        self.key = repr(message.key)  # hashable, even if the broker will refuse it
        self.overdue = False  # its time is over, so the open request is its last one
        self.has_id = message.has_id
        self.since = monotonic()
        self.sending = False  # it is in a request that has no answer yet
        self.doubt: FanfoldError | None = None  # why an earlier attempt may have stored it
        self.alone = False  # it shared a request that was refused as a whole


class Outbox:
    """The messages on their way to one topic.

    There is one request at a time, so they keep their order, and those that come meanwhile share the next one.
    Only a slow request is overtaken, and only by other keys: it may wait for a partition that has no leader.
    """

    def __init__(self, transport: Transport, topic: str) -> None:
        self.pending: OrderedDict[Pending, asyncio.Future[Published | FanfoldError]] = OrderedDict()
        self._transport = transport
        self._topic = topic
        self._path = f"/v1/topics/{quote(topic, safe='')}/batch"
        self._sender: asyncio.Task[None] | None = None
        self._busy: set[str] = set()  # the keys of the open requests; messages without a key count as one key
        self._failing: set[str] = set()  # the keys whose last attempt has failed; they share no request with others
        self._requests = 0
        self._failures = 0
        self._changed = asyncio.Event()
        self._last_error: FanfoldError | None = None

    async def publish(self, messages: list[Pending]) -> list[Published | FanfoldError]:
        loop = asyncio.get_running_loop()
        results = {message: loop.create_future() for message in messages}
        self.pending.update(results)
        self._changed.set()
        if not self._sender or self._sender.done():
            self._sender = spawn(self._run())
        timeout = self._transport.config.timeout
        timers = [loop.call_later(after, self._expire, messages) for after in (timeout, 2 * timeout)]
        try:
            return [await result for result in results.values()]
        finally:
            for timer in timers:
                timer.cancel()
            for message in messages:  # the caller may have been cancelled
                self.pending.pop(message, None)

    async def _run(self) -> None:
        while self.pending:
            batch = self._next_batch() if self._requests < MAX_REQUESTS else []
            if batch:
                self._requests += 1
                for message in batch:
                    message.sending = True
                    self._busy.add(message.key)
                await asyncio.wait([spawn(self._request(batch))], timeout=0 if batch[0].key in self._failing else SLOW)
            else:
                self._changed.clear()
                await self._changed.wait()

    async def _request(self, batch: list[Pending]) -> None:
        keys = {message.key for message in batch}
        await self._send(batch)
        if keys & self._failing:
            self._failures += 1
            await backoff(self._failures)
        elif not self._failing:
            self._failures = 0
            self._last_error = None
        self._busy -= keys
        self._requests -= 1
        self._changed.set()

    def _next_batch(self) -> list[Pending]:
        batch: list[Pending] = []
        size = 0
        for message in self.pending:
            if message.key in self._busy:
                continue
            if batch and (batch[0].key in self._failing) != (message.key in self._failing):
                continue
            size += message.size
            full = len(batch) == MAX_BATCH or size > MAX_BYTES
            if batch and (full or batch[0].alone or bool(batch[0].doubt) != bool(message.doubt)):
                break
            batch.append(message)
        return batch

    async def _send(self, batch: list[Pending]) -> None:
        # The broker refuses a repeat unless all queues of the topic would still find the duplicate.
        query = f"?repeat={duration('repeat', monotonic() - batch[0].since)}" if batch[0].doubt else ""
        body = '{"messages":[' + ",".join(message.json for message in batch) + "]}"
        answer = await self._transport.send("POST", self._path + query, body)
        if not isinstance(answer, FanfoldError) and len(answer.get("results", ())) != len(batch):
            answer = FanfoldError("uncertain", f"the server does not answer as Fanfold does: {str(answer)[:200]}")
        self._failing.difference_update(message.key for message in batch)
        for i, message in enumerate(batch):
            message.sending = False
            if not isinstance(answer, FanfoldError):
                self._answered(message, answer["results"][i])
            elif len(batch) > 1 and not message.overdue and answer.code in ("invalid", "too_large"):
                message.alone = True
            else:
                self._failed(message, answer)

    def _answered(self, message: Pending, result: Json) -> None:
        if "warning" in result:
            self._transport.warn_seldom(f"publish to {self._topic}: {result['warning']}")
        if "error" in result:
            self._failed(message, error_of(result["error"]))
        elif "job" not in result:
            text = f"publish to {self._topic}: the job may be stored, but {broker_too_old()}"
            self._finish(message, FanfoldError("uncertain", text))
        else:
            duplicate = result.get("duplicate", False)
            self._finish(message, Published(result["job"], None if duplicate and message.doubt else duplicate))

    def _failed(self, message: Pending, error: FanfoldError) -> None:
        if error.code == "uncertain":
            message.doubt = error
        if error.temporary:
            self._failing.add(message.key)
        if not error.temporary or message.overdue or (message.doubt and not message.has_id):
            self._give_up(message, error)
            return
        self._last_error = error
        self._transport.warn_seldom(f"publish to {self._topic}: {error}; trying again")

    def _expire(self, messages: list[Pending]) -> None:
        silence = FanfoldError("unavailable", f"no answer in {self._transport.config.timeout} s")
        for message in messages:
            if message.sending and not message.overdue:  # the answer may yet say for sure whether it is stored
                message.overdue = True
                continue
            if message.sending:
                message.doubt = message.doubt or silence
            self._give_up(message, self._last_error or silence)

    def _give_up(self, message: Pending, cause: FanfoldError) -> None:
        text = f"the job may be stored: {message.doubt}" if message.doubt else str(cause)
        if message.doubt and not cause.temporary:
            text += f"; a repeat is refused: {cause}"
        sure_code = "unavailable" if cause.code == "uncertain" else cause.code  # the doubt was about another message
        code = "uncertain" if message.doubt else sure_code
        self._finish(message, FanfoldError(code, f"publish to {self._topic}: {text}", cause))

    def _finish(self, message: Pending, result: Published | FanfoldError) -> None:
        waiting = self.pending.pop(message, None)
        if waiting and not waiting.cancelled():
            waiting.set_result(result)
