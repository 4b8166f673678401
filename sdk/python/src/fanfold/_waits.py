"""Waits for jobs to end."""

import asyncio
import math
from dataclasses import dataclass
from urllib.parse import quote, urlencode

from ._background import spawn
from ._clock import monotonic, sleep
from ._handlers import current_worker
from ._requests import Request, race
from ._transport import CALL_LATE, Config, Transport, pause_after
from ._watches import Watch
from ._wire import Duration, FanfoldError, Json, duration, not_negative, seconds

LONG_POLL = 10.0  # the broker allows more, but a frozen node is noticed only after this time
LAST_LOOKUP = 5.0  # how long a wait outlasts its timeout if the broker has not responded
# Each request needs a socket. Waits beyond MAX_LONG_POLLS share the requests of a Watch instead.
MAX_LONG_POLLS = 100
MAX_REQUESTS = 128


class WaitTimeout(FanfoldError):
    """The job was not seen to end within the timeout. The job is not affected, so you can wait again."""

    def __init__(self, name: str, detail: str) -> None:
        super().__init__("timeout", f"timed out waiting for job {name}: {detail}")
        self.args = (name, detail)  # for pickle


def split_ref(ref: str) -> tuple[str, str]:
    """Splits TOPIC:PARTITION:OFFSET:IDENTITY into the job's name and its identity, which is empty for a plain name."""
    if not isinstance(ref, str) or not ref:
        raise TypeError(f"expected the name or the ref of a job, such as orders:0:17, got {ref!r}")
    name, _, identity = ref.rpartition(":")
    return (name, identity) if ref.count(":") == 3 else (ref, "")


def lookup_path(ref: str, group: str | None, wait: float | None = None) -> str:
    name, identity = split_ref(ref)
    query = {"group": group, "identity": identity or None, "wait": duration("wait", wait)}
    given = {parameter: value for parameter, value in query.items() if value is not None}
    return f"/v1/jobs/{quote(name, safe='')}?{urlencode(given, quote_via=quote)}".removesuffix("?")


@dataclass
class _Wait:
    ref: str
    group: str | None
    deadline: float
    slot_at: float = -math.inf  # when it got a slot, not counting retries after the deadline; infinite while queued
    name: str | None = None  # as the broker spells it, once it has found the job
    failure: FanfoldError | None = None  # of the latest request


class Waits:
    """It has its own transport, so that waits cannot change the node or the timing of publishers and workers."""

    def __init__(self, config: Config) -> None:
        self.transport = Transport(config)
        self._long_polls = 0
        self._slots = asyncio.Semaphore(MAX_REQUESTS)
        self._responded_at = -math.inf
        self._watches: dict[tuple[str, str | None], Watch] = {}

    async def wait(self, ref: str, group: str | None, timeout: Duration | None) -> Json:
        """Returns the broker's description of the job, once that has an ending."""
        within = math.inf if timeout is None else seconds("timeout", not_negative(timeout))
        name = split_ref(ref)[0]
        if within > 0 and (worker := current_worker.get()):
            worker.note_wait(name.partition(":")[0], group)
        wait = _Wait(ref, group, monotonic() + within)
        polling = spawn(self._poll(wait))
        try:
            while not polling.done():
                # The time in the queue for a slot does not count while the broker responds to other waits.
                left = max(wait.deadline, min(wait.slot_at, self._responded_at)) + LAST_LOOKUP - monotonic()
                if left <= 0:
                    raise WaitTimeout(name, str(wait.failure or "the broker has not responded")) from wait.failure
                await asyncio.wait([polling], timeout=None if timeout is None else left)
            return polling.result()
        finally:
            polling.cancel()

    async def _poll(self, wait: _Wait) -> Json:
        rounds = 0  # since the last long poll that lasted
        while True:
            if wait.slot_at < wait.deadline:
                wait.slot_at = math.inf
            async with self._slots:
                started_at = monotonic()
                wait.slot_at = min(wait.slot_at, started_at)
                response = await self._ask(wait.ref, wait.group, wait.deadline)
            left = wait.deadline - monotonic()
            if isinstance(response, FanfoldError):
                self._failed(response)
                wait.failure = response
            else:
                self._responded_at = monotonic()
                wait.failure = None
                if response.get("ending"):
                    return response
                if left <= 0:
                    detail = "; ".join([f"its state is {response['state']}", *response.get("notes", ())])
                    raise WaitTimeout(response["job"], detail)
                wait.name = response["job"]
            rounds = 0 if monotonic() - started_at >= LONG_POLL else rounds + 1
            await sleep(min(pause_after(rounds), left) if left > 0 else pause_after(rounds))
            if wait.name and self._long_polls >= MAX_LONG_POLLS and monotonic() < wait.deadline:
                await self._watch(wait.name, wait.group).until_worth_a_lookup(wait.name, wait.deadline - monotonic())

    def _watch(self, name: str, group: str | None) -> Watch:
        queue = (name.partition(":")[0], group)
        if queue not in self._watches:
            self._watches[queue] = Watch(self.transport, *queue)
        return self._watches[queue]

    async def _ask(self, ref: str, group: str | None, deadline: float) -> Json | FanfoldError:
        is_long = self._long_polls < MAX_LONG_POLLS
        held_until = min(deadline, monotonic() + LONG_POLL) if is_long else -math.inf

        def start() -> Request:
            wait = max(held_until - monotonic(), 0)  # so the copy of a late request gets its response at once
            return self.transport.start("GET", lookup_path(ref, group, wait), wait=wait, late_after=CALL_LATE)

        self._long_polls += is_long
        try:
            return await race(start)
        finally:
            self._long_polls -= is_long

    def _failed(self, error: FanfoldError) -> None:
        if not error.temporary:
            raise error
        if error.code == "throttled":  # each node limits its own waits
            self.transport.leave_current_node()
        if not self.transport.closed:
            self.transport.warn_seldom(f"wait for a job: {error}; trying again")
