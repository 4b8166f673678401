"""Sends messages until they are stored or that is no longer safe."""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import quote

from ._background import spawn
from ._clock import monotonic
from ._message import Encoded
from ._requests import Request, race
from ._tokens import TOKEN_LEVEL, Tokens
from ._transport import LAST_RESPONSE, Transport, backoff
from ._wire import MAX_BATCH, FanfoldError, Json, broker_too_old, duration, errors_of

MAX_BYTES = 1_000_000  # of a request with several messages; nginx accepts 1 MiB by default
MAX_REQUESTS = 64  # enough for all the requests that a frozen node can hold until they time out
NO_KEY = repr(None)
OF_CONTENT = ("invalid", "too_large")
OF_ONE_MESSAGE = (*OF_CONTENT, "queue_full")  # these refusals of several messages may be due to only one


@dataclass(frozen=True)
class Published:
    """A stored job."""

    name: str
    """Such as orders:0:17."""
    duplicate: bool | None
    """True if the queue with the topic's name already had a job with this id, so that this one will not run.

    None if that job may come from an earlier, uncertain attempt of this same call.
    """
    ref: str = field(default="", compare=False, repr=False)
    """The name with the job's identity, for `job` and `wait`. It never matches a job of a recreated topic."""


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
        self.request: Request | None = None  # its open request
        self.doubt: FanfoldError | None = None  # why an earlier attempt may have stored it
        self.alone = False  # it shared a request that was refused as a whole
        self.held = False  # its batch repeats it, so it joins no other batch
        self.stored = False


class RetryById:
    """Repeats only the messages with an id, which the queues deduplicate. It is for brokers without retry tokens.

    A message in doubt returns to the outbox, and shares its next request with any others that are in doubt.
    """

    headers: dict[str, str] | None = None
    holds_batch = False

    def can_repeat(self, message: Pending) -> bool:
        return message.has_id

    def to_copy(self, batch: list[Pending], awaited: set[Pending]) -> list[Pending]:
        """A copy must not overtake an earlier message that has the same key and no id."""
        messages = []
        blocked = set()
        for message in batch:
            if not message.has_id and message.key != NO_KEY:
                blocked.add(message.key)
            if message.has_id and message.key not in blocked and message in awaited:
                messages.append(message)
        return messages

    def refused(self, message: Pending, error: FanfoldError, whole_request: bool) -> bool:
        """Returns whether the refusal may be due to another message, so that this one can be tried alone."""
        return whole_request

    def end(self) -> None:
        pass


class RetryByToken:
    """Repeats a batch with its retry token. The broker compares whole batches, so messages in doubt stay together."""

    holds_batch = True

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens
        self._token = tokens.take()
        self.headers = self._token.header()

    def can_repeat(self, message: Pending) -> bool:
        return True

    def to_copy(self, batch: list[Pending], awaited: set[Pending]) -> list[Pending]:
        return [message for message in batch if not message.stored] if awaited else []

    def refused(self, message: Pending, error: FanfoldError, whole_request: bool) -> bool:
        """The messages of a partition are refused together, and may part only once they are certainly not stored."""
        if error.code in OF_CONTENT and not whole_request:
            message.doubt = None  # the broker has refused the earlier tries for the same reason
        return not message.doubt

    def end(self) -> None:
        self._tokens.release(self._token)


Retry = RetryById | RetryByToken


def _outcome(response: Json | FanfoldError, count: int) -> list[Json] | FanfoldError:
    """Returns a result for each message, or the error of the whole request."""
    if isinstance(response, FanfoldError):
        return response
    if len(response.get("results", ())) != count:
        return FanfoldError("uncertain", f"the server does not respond as Fanfold does: {str(response)[:200]}")
    return list(response["results"])


class Outbox:
    """The messages on their way to one topic.

    There is one request at a time, so they keep their order, and those that come meanwhile share the next one.
    A late request holds up only the later messages with one of its keys.
    Each batch has a Retry, which decides what may be repeated while the outcome is uncertain.
    """

    def __init__(self, transport: Transport, topic: str) -> None:
        self.pending: OrderedDict[Pending, asyncio.Future[Published | FanfoldError]] = OrderedDict()
        self._transport = transport
        self._topic = topic
        self._path = f"/v1/topics/{quote(topic, safe='')}/batch"
        self._sender: asyncio.Task[None] | None = None
        self._busy: dict[str, Request] = {}  # the request that each key waits for; until it is late, NO_KEY does too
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
        timers = [loop.call_later(after, self._expire, messages) for after in (timeout, timeout + LAST_RESPONSE)]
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
                # The first attempt must be known to honour the token, so an earlier response decides.
                has_token = self._transport.feature_level >= TOKEN_LEVEL and not batch[0].doubt
                retry = RetryByToken(self._transport.tokens) if has_token else RetryById()
                request = self._start(batch, retry, repeat=bool(batch[0].doubt))
                for message in batch:
                    message.request = request
                    self._busy[message.key] = request
                proceed = asyncio.Event()
                spawn(self._follow(batch, retry, request, proceed))
                if batch[0].key not in self._failing:
                    await proceed.wait()
            else:
                self._changed.clear()
                await self._changed.wait()

    async def _follow(self, batch: list[Pending], retry: Retry, request: Request, proceed: asyncio.Event) -> None:
        """Sets `proceed` when the request has ended or is late."""
        keys = {message.key for message in batch}
        if not await request.in_time():
            self._release({NO_KEY}, request)
            proceed.set()
            copies = spawn(self._send_copies(batch, retry, request))
            await request.response()
            copies.cancel()
        self._record(batch, retry, _outcome(request.result.result(), len(batch)))
        await self._repeat(batch, retry, request, proceed)
        retry.end()
        if keys & self._failing:
            self._failures += 1
            await backoff(self._failures)
        elif not self._failing:
            self._failures = 0
            self._last_error = None
        self._requests -= 1
        self._release(keys, request)
        proceed.set()

    async def _repeat(self, batch: list[Pending], retry: Retry, original: Request, proceed: asyncio.Event) -> None:
        """Repeats all held messages, even if some of their callers have left, because the broker compares them."""
        failures = 0
        held = batch
        while True:
            held = [message for message in held if message.held]
            waiting = {message.key for message in held if message in self.pending}
            if not waiting:
                return
            self._release({message.key for message in batch} - waiting | {NO_KEY}, original)
            proceed.set()
            await backoff(failures)
            failures += 1
            self._record(held, retry, _outcome(await race(partial(self._start, held, retry, repeat=True)), len(held)))

    def _release(self, keys: set[str], request: Request) -> None:
        for key in keys:
            if self._busy.get(key) is request:
                del self._busy[key]
        self._changed.set()

    async def _send_copies(self, batch: list[Pending], retry: Retry, original: Request) -> None:
        """Repeats the messages of a late request, if that is safe. Only the original can make a message fail."""
        failures = 0
        while messages := retry.to_copy(batch, {m for m in batch if m in self.pending and not m.overdue}):
            errors = await self._send_copy(messages, retry)
            waiting = {message.key for message in batch if message in self.pending}
            self._release({message.key for message in batch} - waiting, original)
            if not waiting:
                original.cancel()
            if not all(error.temporary for error in errors):
                return
            await backoff(failures)
            failures += 1

    async def _send_copy(self, messages: list[Pending], retry: Retry) -> list[FanfoldError]:
        """Finishes the messages that the copy stores, and returns the errors of the others."""
        copies = 0

        def start() -> Request:
            nonlocal copies
            copies += 1
            return self._start(messages, retry, repeat=True)

        earlier_doubts = [message.doubt for message in messages]
        for message in messages:
            message.doubt = message.doubt or FanfoldError("uncertain", "a request has had no response")
        outcome = _outcome(await race(start), len(messages))
        errors = [outcome] * len(messages) if isinstance(outcome, FanfoldError) else errors_of(outcome)
        for i, (message, error) in enumerate(zip(messages, errors, strict=True)):
            if not error and isinstance(outcome, list):
                self._stored(message, outcome[i])
            elif error and (error.code == "conflict" or (copies == 1 and error.code != "uncertain")):
                message.doubt = earlier_doubts[i]  # no copy is stored; a conflict means that repeats are refused
        return [error for error in errors if error]

    def _next_batch(self) -> list[Pending]:
        batch: list[Pending] = []
        size = 0
        for message in self.pending:
            if message.request or message.held or message.key in self._busy:
                continue
            if batch and (batch[0].key in self._failing) != (message.key in self._failing):
                continue
            size += message.size
            full = len(batch) == MAX_BATCH or size > MAX_BYTES
            if batch and (full or batch[0].alone or bool(batch[0].doubt) != bool(message.doubt)):
                break
            batch.append(message)
        return batch

    def _start(self, batch: list[Pending], retry: Retry, repeat: bool) -> Request:
        # Without a token, the broker refuses a repeat unless all queues of the topic would still find the duplicate.
        query = f"?repeat={duration('repeat', monotonic() - batch[0].since)}" if repeat else ""
        body = '{"messages":[' + ",".join(message.json for message in batch) + "]}"
        return self._transport.start("POST", self._path + query, body, headers=retry.headers, repeatable=repeat)

    def _record(self, batch: list[Pending], retry: Retry, outcome: list[Json] | FanfoldError) -> None:
        self._failing.difference_update(message.key for message in batch)
        errors = [outcome] * len(batch) if isinstance(outcome, FanfoldError) else errors_of(outcome)
        for i, (message, error) in enumerate(zip(batch, errors, strict=True)):
            message.request = None
            if error:
                self._refused(message, retry, error, isinstance(outcome, FanfoldError), shared=len(batch) > 1)
            elif message not in self.pending:
                message.stored = True
            elif isinstance(outcome, list):
                self._stored(message, outcome[i])
            message.held = retry.holds_batch and bool(message.doubt) and not message.stored

    def _stored(self, message: Pending, result: Json) -> None:
        if "warning" in result:
            self._transport.warn_seldom(f"publish to {self._topic}: {result['warning']}")
        if "job" not in result:
            text = f"publish to {self._topic}: the job may be stored, but {broker_too_old()}"
            self._finish(message, FanfoldError("uncertain", text))
        else:
            message.stored = True
            duplicate = result.get("duplicate", False)
            ref = f"{result['job']}:{result['identity']}" if result.get("identity") else result["job"]
            self._finish(message, Published(result["job"], None if duplicate and message.doubt else duplicate, ref))

    def _refused(self, message: Pending, retry: Retry, error: FanfoldError, whole_request: bool, shared: bool) -> None:
        if error.code == "uncertain":
            message.doubt = error
        may_part = retry.refused(message, error, whole_request)
        if message not in self.pending:
            return
        if shared and may_part and not message.overdue and error.code in OF_ONE_MESSAGE:
            message.alone = True
            return
        if error.temporary:
            self._failing.add(message.key)
        if not error.temporary or message.overdue or (message.doubt and not retry.can_repeat(message)):
            self._give_up(message, error)
            return
        self._last_error = error
        self._transport.warn_seldom(f"publish to {self._topic}: {error}; trying again")

    def _expire(self, messages: list[Pending]) -> None:
        silence = FanfoldError("unavailable", f"no response in {self._transport.config.timeout} s")
        for message in messages:
            if message not in self.pending:
                continue
            if message.request and not message.overdue:  # the response may yet say for sure whether it is stored
                message.overdue = True
                continue
            if message.request and message.request.sent:
                message.doubt = message.doubt or silence
            elif message.request:
                message.request.cancel()  # it is still connecting, and must not store the message later
            self._give_up(message, self._last_error or silence)
        self._changed.set()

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
