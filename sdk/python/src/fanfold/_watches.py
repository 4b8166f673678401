"""Checks many jobs with one request, for the waits that have no connection of their own."""

import asyncio
import json
from collections import defaultdict

from ._background import spawn
from ._clock import sleep
from ._requests import race
from ._transport import CALL_LATE, Transport
from ._wire import FanfoldError, chunks, queue_path

CHECK_EVERY = 0.5
MAX_NAMES = 1000  # of one request
LOOK_UP_EVERY = 300.0  # only a lookup notices that a name now belongs to another job
REFUSED_FOR = 60.0  # how long waits look their jobs up themselves after a refusal, such as that of Fanfold 0.7


class Watch:
    """The jobs of one queue for which callers wait."""

    def __init__(self, transport: Transport, topic: str, group: str | None) -> None:
        self._transport = transport
        self._path = queue_path(topic, group, "/ended")
        self._waiters: defaultdict[str, set[asyncio.Future[None]]] = defaultdict(set)
        self._checking: asyncio.Task[None] | None = None
        self._is_refused = False

    async def until_worth_a_lookup(self, name: str, within: float) -> None:
        if self._is_refused:
            return
        woken = asyncio.get_running_loop().create_future()
        self._waiters[name].add(woken)
        if not self._checking or self._checking.done():
            self._checking = spawn(self._check_while_needed())
        try:
            await asyncio.wait([woken], timeout=min(within, LOOK_UP_EVERY))
        finally:
            self._waiters[name].discard(woken)
            if not self._waiters[name]:
                del self._waiters[name]

    async def _check_while_needed(self) -> None:
        while self._waiters:
            await sleep(CHECK_EVERY)
            for names in chunks(list(self._waiters), MAX_NAMES):
                await self._check(names)

    async def _check(self, names: list[str]) -> None:
        """An outage wakes nobody, because the lookups of all waits would then slow down the brokers' recovery."""
        body = json.dumps({"jobs": names})
        response = await race(lambda: self._transport.start("POST", self._path, body, late_after=CALL_LATE))
        if not isinstance(response, FanfoldError):
            self._wake(response.get("jobs", names))
        elif response.temporary:
            self._transport.warn_seldom(f"wait for jobs: {response}; trying again")
        else:  # each lookup then reports the error, if it applies to it
            self._is_refused = True
            asyncio.get_running_loop().call_later(REFUSED_FOR, setattr, self, "_is_refused", False)
            self._wake(names)

    def _wake(self, names: list[str]) -> None:
        for name in names:
            for woken in self._waiters.get(name, ()):
                if not woken.done():
                    woken.set_result(None)
