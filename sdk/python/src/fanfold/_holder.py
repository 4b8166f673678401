"""The main process of the worker command. It runs no task, so nothing that a job does can cost another job its lease.

It takes, extends and acknowledges all jobs, and passes them to child processes through pipes.
"""

import asyncio
import math
import signal
from concurrent import futures
from contextlib import suppress
from typing import Any

from . import _background
from ._background import WAKE_EVERY, spawn, submit, until
from ._client import _Client
from ._clock import monotonic
from ._connection import connect
from ._log import log
from ._login import SECRET_WITHIN
from ._pool import Pool
from ._pooled_worker import PooledWorker
from ._signals import ECHO
from ._task_queues import Creation, TaskQueues
from ._wire import FanfoldError, Json

FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
# A child may be slow to respond, so requests use a recent password or token while the next one is being fetched.
REFRESH_SECRET_AFTER = 1.0
SECRET_IS_STALE_AFTER = 5.0
FRESH_SECRET_WITHIN = 0.5  # after this time, a request uses even a stale one
ABORT_WITHIN = 2.0  # how long the holder may take to return its jobs after a second signal


class Holder:
    def __init__(self, options: Any) -> None:
        self._options = options
        self._pool = Pool(options, self._on_secret)
        self._secret_value: str | FanfoldError | None = None  # the latest that a child has sent
        self._has_secret = asyncio.Event()
        self._asked_at = -math.inf
        self._answered_at = -math.inf
        self._signalled_at: float | None = None
        self._is_aborted = False

    def run(self, client: _Client | None) -> int:
        """Returns the exit status after a shutdown. `client` is the application's, if this process has it."""
        handled = FORWARDED if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else (*FORWARDED, signal.SIGHUP)
        loop = _background.loop()
        for number in handled:
            signal.signal(number, lambda got, _: loop.call_soon_threadsafe(self._on_signal, got))
        work = submit(self._work(client))
        try:
            while not work.done():
                futures.wait([work], timeout=WAKE_EVERY)
            work.result()
        except FanfoldError as error:
            log.error("the worker cannot work: %s", error)
            self._pool.has_failed = True
        for number in handled:
            signal.signal(number, signal.SIG_IGN)  # a late signal must not replace the exit status
        return int(self._pool.has_failed)

    def _on_signal(self, number: int) -> None:
        children = self._pool.children
        if number in (signal.SIGUSR1, signal.SIGUSR2):
            for child in children:
                child.signals.append(number)
        elif self._signalled_at is None:
            self._signalled_at = monotonic()
            self._pool.shut_down()
            for child in children:  # for the application's own handler
                child.process.send_signal(signal.SIGTERM if number == signal.SIGHUP else number)
        elif monotonic() - self._signalled_at > ECHO and not self._is_aborted:
            log.warning("killing the worker processes at the second signal")
            self._is_aborted = True
            for child in children:
                child.process.kill()

    async def _work(self, client: _Client | None) -> None:
        pool = self._pool
        supervision = spawn(pool.run())
        supervision.add_done_callback(lambda _: pool.shut_down())  # after an internal error
        try:
            await until(lambda: pool.description or pool.is_stopping)
            if pool.description:
                await self._serve(client or connect(pool.description["client"], self._secret), pool.description)
        finally:
            pool.shut_down()
            for child in pool.children:
                child.exit("the worker has shut down")
            await until(lambda: not pool.children or supervision.done())
            if not supervision.cancel():
                supervision.result()

    async def _serve(self, client: _Client, description: Json) -> None:
        def make_worker(queue: str, delivery_limit: int | None) -> PooledWorker:
            return PooledWorker(
                self._pool,
                client._session.transport,
                queue,
                concurrency=min(self._options.processes * self._options.concurrency, 100_000),
                stop=self._pool,
                grace=self._options.grace,
                delivery_limit=delivery_limit,
            )

        queues = TaskQueues(client, Creation(*description["creation"]))
        work = spawn(queues.work(description["attempts"], make_worker, self._pool))
        while not work.done() and not self._is_aborted:
            await asyncio.wait([work], timeout=WAKE_EVERY)
        await asyncio.wait([work], timeout=ABORT_WITHIN)
        if work.done():
            work.result()

    def _secret(self, name: str) -> str | FanfoldError:
        """Is called in a thread of its own, in place of the application's function."""
        return submit(self._ask_for_secret(name)).result()

    async def _ask_for_secret(self, name: str) -> str | FanfoldError:
        """A frozen child must not delay the extensions of its own jobs, so the previous secret stands in."""
        responding = (child for child in self._pool.children if child.responds)
        child = min(responding, key=lambda child: len(child.runs), default=None)
        self._pool.needs_response |= child is None
        if child and monotonic() > self._asked_at + REFRESH_SECRET_AFTER:
            self._asked_at = monotonic()
            child.send("secret", name)
        if child and monotonic() > self._answered_at + SECRET_IS_STALE_AFTER:
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(
                    self._has_secret.wait(), FRESH_SECRET_WITHIN if self._secret_value else SECRET_WITHIN
                )
        return self._secret_value or FanfoldError("unavailable", f"get a {name}: no worker process has provided one")

    def _on_secret(self, secret: str | list[str]) -> None:
        self._answered_at = monotonic()
        self._secret_value = secret if isinstance(secret, str) else FanfoldError(secret[0], secret[1])
        self._has_secret.set()
        self._has_secret.clear()
