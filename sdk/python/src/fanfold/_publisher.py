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
from ._tokens import TOKEN_LEVEL, Token
from ._transport import LAST_RESPONSE, Transport, backoff
from ._wire import MAX_BATCH, FanfoldError, Json, broker_too_old, duration, error_of, errors_of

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
        self.token: Token | None = None  # of its request, which is repeated as a whole while it is in doubt
        self.stored = False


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

    A request whose outcome is uncertain is repeated with its retry token. Older brokers have no tokens, so there
    only the messages with an id are repeated.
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
                token = self._transport.tokens.take() if has_token else None
                for message in batch:
                    message.token = token
                request = self._start(batch, repeat=bool(batch[0].doubt))
                for message in batch:
                    message.request = request
                    self._busy[message.key] = request
                proceed = asyncio.Event()
                spawn(self._follow(batch, request, proceed))
                if batch[0].key not in self._failing:
                    await proceed.wait()
            else:
                self._changed.clear()
                await self._changed.wait()

    async def _follow(self, batch: list[Pending], request: Request, proceed: asyncio.Event) -> None:
        """Sets `proceed` when the request has ended or is late."""
        keys = {message.key for message in batch}
        token = batch[0].token
        if not await request.in_time():
            self._release({NO_KEY}, request)
            proceed.set()
            copies = spawn(self._send_copies(batch, request))
            await request.response()
            copies.cancel()
        self._record(batch, _outcome(request.result.result(), len(batch)))
        if token:
            await self._repeat(batch, token, request, proceed)
            self._transport.tokens.release(token)
        if keys & self._failing:
            self._failures += 1
            await backoff(self._failures)
        elif not self._failing:
            self._failures = 0
            self._last_error = None
        self._requests -= 1
        self._release(keys, request)
        proceed.set()

    async def _repeat(self, batch: list[Pending], token: Token, original: Request, proceed: asyncio.Event) -> None:
        """Repeats all messages that are in doubt, even if their callers have left, because the broker counts them."""
        failures = 0
        while True:
            doubtful = [message for message in batch if message.token is token]
            waiting = {message.key for message in doubtful if message in self.pending}
            if not waiting:
                return
            self._release({message.key for message in batch} - waiting | {NO_KEY}, original)
            proceed.set()
            await backoff(failures)
            failures += 1
            self._record(doubtful, _outcome(await race(partial(self._start, doubtful, repeat=True)), len(doubtful)))

    def _release(self, keys: set[str], request: Request) -> None:
        for key in keys:
            if self._busy.get(key) is request:
                del self._busy[key]
        self._changed.set()

    async def _send_copies(self, batch: list[Pending], original: Request) -> None:
        """Repeats the messages of a late request, if that is safe. Only the original can make a message fail."""
        failures = 0
        while messages := self._repeatable(batch):
            errors = await self._send_copy(messages)
            waiting = {message.key for message in batch if message in self.pending}
            self._release({message.key for message in batch} - waiting, original)
            if not waiting:
                original.cancel()
            if not all(error.temporary for error in errors):
                return
            await backoff(failures)
            failures += 1

    def _repeatable(self, batch: list[Pending]) -> list[Pending]:
        """A copy must not overtake an earlier message that has the same key and no id."""
        if batch[0].token:
            is_awaited = any(message in self.pending and not message.overdue for message in batch)
            return [message for message in batch if is_awaited and not message.stored]
        messages = []
        blocked = set()
        for message in batch:
            if not message.has_id and message.key != NO_KEY:
                blocked.add(message.key)
            if message.has_id and message.key not in blocked and message in self.pending and not message.overdue:
                messages.append(message)
        return messages

    async def _send_copy(self, messages: list[Pending]) -> list[FanfoldError]:
        """Finishes the messages that the copy stores, and returns the errors of the others."""
        copies = 0

        def start() -> Request:
            nonlocal copies
            copies += 1
            return self._start(messages, repeat=True)

        earlier_doubts = [message.doubt for message in messages]
        for message in messages:
            message.doubt = message.doubt or FanfoldError("uncertain", "a request has had no response")
        outcome = _outcome(await race(start), len(messages))
        errors = [outcome] * len(messages) if isinstance(outcome, FanfoldError) else errors_of(outcome)
        for i, (message, error) in enumerate(zip(messages, errors, strict=True)):
            if not error and isinstance(outcome, list):
                self._answered(message, outcome[i])
            elif error and (error.code == "conflict" or (copies == 1 and error.code != "uncertain")):
                message.doubt = earlier_doubts[i]  # no copy is stored; a conflict means that repeats are refused
        return [error for error in errors if error]

    def _next_batch(self) -> list[Pending]:
        batch: list[Pending] = []
        size = 0
        for message in self.pending:
            if message.request or message.token or message.key in self._busy:
                continue
            if batch and (batch[0].key in self._failing) != (message.key in self._failing):
                continue
            size += message.size
            full = len(batch) == MAX_BATCH or size > MAX_BYTES
            if batch and (full or batch[0].alone or bool(batch[0].doubt) != bool(message.doubt)):
                break
            batch.append(message)
        return batch

    def _start(self, batch: list[Pending], repeat: bool) -> Request:
        # Without a token, the broker refuses a repeat unless all queues of the topic would still find the duplicate.
        query = f"?repeat={duration('repeat', monotonic() - batch[0].since)}" if repeat else ""
        body = '{"messages":[' + ",".join(message.json for message in batch) + "]}"
        headers = batch[0].token.header() if batch[0].token else None
        return self._transport.start("POST", self._path + query, body, headers=headers, repeatable=repeat)

    def _record(self, batch: list[Pending], outcome: list[Json] | FanfoldError) -> None:
        self._failing.difference_update(message.key for message in batch)
        for i, message in enumerate(batch):
            message.request = None
            error = outcome if isinstance(outcome, FanfoldError) else errors_of([outcome[i]])[0]
            if error and error.code == "uncertain":
                message.doubt = error
            elif error and message.token and error.code in OF_CONTENT and isinstance(outcome, list):
                message.doubt = None  # the broker has refused the earlier tries for the same reason
            # With a token, a partition's messages are refused together, and must stay together while in doubt.
            is_shared = len(batch) > 1 and (not message.doubt if message.token else isinstance(outcome, FanfoldError))
            if message not in self.pending:
                message.stored |= not error
            elif error and is_shared and not message.overdue and error.code in OF_ONE_MESSAGE:
                message.alone = True
            elif isinstance(outcome, FanfoldError):
                self._failed(message, outcome)
            else:
                self._answered(message, outcome[i])
            if message.stored or not message.doubt:
                message.token = None

    def _answered(self, message: Pending, result: Json) -> None:
        if "warning" in result:
            self._transport.warn_seldom(f"publish to {self._topic}: {result['warning']}")
        if "error" in result:
            self._failed(message, error_of(result["error"]))
        elif "job" not in result:
            text = f"publish to {self._topic}: the job may be stored, but {broker_too_old()}"
            self._finish(message, FanfoldError("uncertain", text))
        else:
            message.stored = True
            duplicate = result.get("duplicate", False)
            ref = f"{result['job']}:{result['identity']}" if result.get("identity") else result["job"]
            self._finish(message, Published(result["job"], None if duplicate and message.doubt else duplicate, ref))

    def _failed(self, message: Pending, error: FanfoldError) -> None:
        if error.temporary:
            self._failing.add(message.key)
        if not error.temporary or message.overdue or (message.doubt and not (message.has_id or message.token)):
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
