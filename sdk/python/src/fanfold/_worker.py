"""One subscription. It has one take at a time, for all free handlers."""

import asyncio
import json
import math
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from functools import partial
from time import monotonic
from typing import Any

from . import _background
from ._background import Mailbox, spawn
from ._handlers import Call, Handlers
from ._job import verdict_of
from ._leases import LATER, NOT_STARTED, Lease, Leases
from ._log import log
from ._options import Decode, Flag
from ._signals import signalled
from ._transport import Transport, backoff
from ._wire import (
    MAX_BATCH,
    Duration,
    FanfoldError,
    Json,
    broker_too_old,
    chunks,
    errors_of,
    queue_path,
    seconds,
    text_of,
)

TICK = 0.05
POLL = 1  # a take is short, so that a shutdown can wait for it: hanging up could lose an answer that has jobs
START_WITHIN = 1.0  # jobs go back if the program's loop is too blocked to start them in this time
STOP_WITHIN = 1.0  # how long a shutdown waits for handlers after it has told them to stop
SETTLE_WITHIN = 10.0  # how long a shutdown waits for the broker after the last handler
STUCK_AFTER = 30.0  # a worker ends if all its handlers go on for this time after they were told to stop

current_worker: ContextVar["Worker | None"] = ContextVar("fanfold_worker", default=None)  # is set in handlers


def _count(name: str, value: int, most: int) -> int:
    if isinstance(value, int) and 1 <= value <= most:
        return value
    raise ValueError(f"{name} is {value!r}; it must be a whole number from 1 to {most}")


class Worker:
    """It runs in the library's thread. Any thread, and a signal handler, may call stop."""

    def __init__(
        self,
        transport: Transport,
        topic: str,
        handler: Callable[[Any], object],
        batch_size: int | None,
        loop: asyncio.AbstractEventLoop | None,
        *,
        group: str | None = None,
        concurrency: int = 1,
        stop: Flag | None = None,
        grace: Duration | None = None,
        decode: Decode | None = None,
    ) -> None:
        self.failure: BaseException | None = None  # what subscribe raises
        self._transport = transport
        self._topic = topic
        self._path = partial(queue_path, topic, group)
        self._concurrency = _count("concurrency", concurrency, 100_000)
        self._batch_size = 1 if batch_size is None else _count("batch_size", batch_size, MAX_BATCH)
        self._grace = math.inf if grace is None else seconds("grace", grace)
        self._stop = stop
        self._stopping = False
        self._polling = False
        self._leases = Leases(transport, self._path)
        self._running: set[Call] = set()
        self._runs: dict[str, Lease] = {}  # the jobs of these calls, by name
        self._last_attempt: Lease | None = None
        self._useful_at = monotonic()
        self._freed = asyncio.Event()
        ended = Mailbox(_background.loop(), self._ended)
        context = copy_context()
        context.run(current_worker.set, self)
        self._handlers = Handlers(handler, batch_size is not None, decode, loop, context, ended.put)

    def stop(self, at_once: bool = False) -> None:
        self._stopping = True
        if at_once:
            self._grace = 0

    async def run(self) -> None:
        if self._stop is None and signalled():
            log.warning("the worker of %s does not start after SIGINT or SIGTERM, unless it has a stop", self._topic)
            return
        takes = spawn(self._take_until_stopped())
        takes.add_done_callback(self._takes_ended)
        reason = FanfoldError("shutdown", "the worker shuts down, and its grace is over")
        try:
            await self._tick_until(self._must_stop, math.inf)
            if not self.failure:
                log.warning("the worker of %s shuts down; running jobs: %d", self._topic, len(self._runs))
            await self._tick_until(lambda: self._all_stopped() or not self._grace, self._grace)
            self._stop_handlers(reason)
            await self._tick_until(lambda: not self._running, STOP_WITHIN)
            for call in self._running:
                for lease in call.leases:
                    log.warning("the handler of job %s ignores job.stopped, and still runs", lease.name)
                    self._leases.answer(lease, verdict_of(lease.stop_reason or reason))
            self._freed.set()
            await self._tick_until(lambda: takes.done() and not self._leases.held, SETTLE_WITHIN)
        finally:
            takes.cancel()
            self._stop_handlers(reason)
            self._leases.close()
            self._handlers.close()

    def _takes_ended(self, takes: asyncio.Task[None]) -> None:
        if not takes.cancelled() and (error := takes.exception()):
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        """It logs the error too, because nobody may await the task of subscribe."""
        if not self.failure:
            log.error("the worker of %s ends: %s", self._topic, text_of(error))
            self.failure = error
        self.stop()

    def _all_stopped(self) -> bool:
        return all(call.stopped for call in self._running)

    def _fail_if_stuck(self) -> None:
        if len(self._running) < self._concurrency or not self._all_stopped():
            self._useful_at = monotonic()
        elif monotonic() - self._useful_at > STUCK_AFTER:
            self._fail(FanfoldError("stuck", "all handlers were told to stop, and still run; restart the process"))

    def _must_stop(self) -> bool:
        asked = signalled() if self._stop is None else self._stop.is_set()
        if asked:
            self.stop()
        return self._stopping

    def _stop_handlers(self, reason: FanfoldError) -> None:
        for call in self._running:
            for lease in call.leases:
                lease.stop(reason)
            call.cancel_if_stopped()

    async def _tick_until(self, condition: Callable[[], bool], within: float) -> None:
        deadline = monotonic() + within
        while not condition() and monotonic() < deadline:
            for call in self._running:
                call.cancel_if_stopped()
                if monotonic() - call.since > START_WITHIN and call.claim():
                    self._transport.warn_seldom(f"jobs of {self._topic} go back unstarted: does async code block?")
                    for lease in call.leases:
                        self._leases.answer(lease, NOT_STARTED)
            self._fail_if_stuck()
            self._leases.flush()
            self._leases.extend_due()
            await asyncio.sleep(TICK)

    async def _take_until_stopped(self) -> None:
        idle = False
        failures = 0
        while not self._must_stop():
            if len(self._running) == self._concurrency:
                self._freed.clear()
                await self._freed.wait()
                continue
            leases = await self._take(idle)
            if leases is None:
                await backoff(failures)
                failures += 1
                continue
            failures = 0
            idle = not leases
            await self._start(leases)

    async def _take(self, idle: bool) -> list[Lease] | None:
        """Returns None after a failure that waiting can cure."""
        acks = self._leases.acks_for_take()
        most = min((self._concurrency - len(self._running)) * self._batch_size, MAX_BATCH)
        wait = POLL if idle and not acks else 0
        # The broker reads this form, without spaces, fastest.
        body = json.dumps({"ack": [lease.taken["receipt"] for lease in acks]}, separators=(",", ":")) if acks else ""
        sent_at = monotonic()
        self._polling = wait > 0
        path = f"{self._path('/take')}&max={most}&wait={wait}s"
        answer = await self._transport.send("POST", path, body, wait=wait, late=self._give_back)
        self._polling = False
        if isinstance(answer, FanfoldError):
            # One bad receipt fails a whole take, so the acks go on by themselves.
            spawn(self._leases.deliver(acks, repeated=True))
            if not answer.temporary and not acks:
                raise answer
            doubt = ". If it took jobs, they come again after their time-out" if answer.code == "uncertain" else ""
            self._transport.warn_seldom(f"take from {self._topic}: {answer}; trying again{doubt}")
            return None
        for lease, error in zip(acks, errors_of(answer.get("acks", [])), strict=True):
            self._leases.settled(lease, error, repeated=False)
        if any("visibility_ms" not in taken for taken in answer["messages"]):
            self._give_back(answer)  # otherwise each restart of the worker would count as an attempt
            raise broker_too_old()
        leases = [Lease(taken, sent_at) for taken in answer["messages"]]
        self._leases.held.update(leases)
        return leases

    def _give_back(self, answer: Json) -> None:
        """Returns the jobs of a take that was given up, so that they use up no delivery."""
        for taken in answer["messages"]:
            lease = Lease(taken, monotonic())
            self._leases.held.add(lease)
            self._leases.answer(lease, NOT_STARTED)

    async def _start(self, leases: list[Lease]) -> None:
        # The answer may have waited in a buffer while this process stood still, and the jobs may be another's by now.
        now = monotonic()
        stale = any(now - lease.confirmed_at > lease.visibility for lease in leases)
        if stale:
            await self._leases.extend(leases)
        for lease in leases:
            if self._must_stop() or lease.stop_reason or (stale and lease.confirmed_at < now):
                self._leases.answer(lease, NOT_STARTED)
            elif earlier := self._runs.get(lease.name):
                earlier.stop(FanfoldError("lease_ended", "the broker has delivered it again"))
                self._leases.answer(lease, LATER)
            elif lease.last_attempt:
                self._start_last_attempt(lease)
        others = [lease for lease in leases if not lease.verdict and not lease.last_attempt]
        for batch in chunks(others, self._batch_size):
            self._start_call(batch)

    def _start_last_attempt(self, lease: Lease) -> None:
        """One runs at a time, so that a job that kills the process makes no other job a dead letter."""
        other = self._last_attempt
        if other and not other.verdict and not other.stop_reason:
            self._leases.answer(lease, LATER)
            return
        self._last_attempt = lease
        self._start_call([lease])

    def _start_call(self, leases: list[Lease]) -> None:
        call = Call(leases)
        if len(self._running) == self._concurrency:  # a last attempt has taken the handler of this batch
            self._ended(call)
            return
        self._running.add(call)
        self._runs.update((lease.name, lease) for lease in leases)
        try:
            self._handlers.start(call, len(self._running))
        except RuntimeError as error:  # there is no thread for it, or the program's loop is closed
            call.fatal = error
            self._ended(call)

    def _ended(self, call: Call) -> None:
        if call.fatal:
            self._fail(call.fatal)
        for lease in call.leases:
            self._runs.pop(lease.name, None)
            self._leases.answer(lease, call.verdicts.get(lease, NOT_STARTED))
        self._running.discard(call)
        self._freed.set()
        if self._polling:
            asyncio.get_running_loop().call_soon(self._leases.flush)
