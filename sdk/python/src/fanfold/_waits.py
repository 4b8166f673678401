"""Waits for jobs to end."""

import asyncio
import math
from urllib.parse import quote, urlencode

from ._background import spawn
from ._clock import monotonic, sleep
from ._requests import Request, race
from ._transport import CALL_LATE, Config, Transport, pause_after
from ._wire import Duration, FanfoldError, Json, duration, not_negative, seconds

LONG_POLL = 10.0  # the broker allows more, but a frozen node is noticed only after this time
LAST_LOOKUP = 5.0  # how long a wait outlasts its timeout if the broker has not responded
# Each request needs a socket. Waits beyond MAX_LONG_POLLS look their jobs up about once a second instead.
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


class Waits:
    """It has its own transport, so that waits cannot change the node or the timing of publishers and workers."""

    def __init__(self, config: Config) -> None:
        self.transport = Transport(config)
        self._long_polls = 0
        self._requests = 0

    async def wait(self, ref: str, group: str | None, timeout: Duration | None) -> Json:
        """Returns the broker's description of the job, once that has an ending."""
        within = math.inf if timeout is None else seconds("timeout", not_negative(timeout))
        polling = spawn(self._poll(ref, group, monotonic() + within))
        try:
            await asyncio.wait([polling], timeout=None if timeout is None else within + LAST_LOOKUP)
            if not polling.done():
                raise WaitTimeout(split_ref(ref)[0], "the broker has not responded")
            return polling.result()
        finally:
            polling.cancel()

    async def _poll(self, ref: str, group: str | None, deadline: float) -> Json:
        rounds = 0  # since the last long poll that lasted
        failures = 0
        while True:
            started_at = monotonic()
            response = await self._ask(ref, group, deadline)
            left = deadline - monotonic()
            if isinstance(response, FanfoldError):
                self._failed(response)
                failures += 1
                if left <= 0 and failures >= len(self.transport.config.urls):
                    raise WaitTimeout(split_ref(ref)[0], str(response)) from response
            elif response and response.get("ending"):
                return response
            elif response and left <= 0:
                detail = "; ".join([f"its state is {response['state']}", *response.get("notes", ())])
                raise WaitTimeout(response["job"], detail)
            rounds = 0 if monotonic() - started_at >= LONG_POLL else rounds + 1
            await sleep(min(pause_after(rounds), left) if left > 0 else pause_after(rounds))

    async def _ask(self, ref: str, group: str | None, deadline: float) -> Json | FanfoldError | None:
        """Returns None if too many requests are open."""
        if self._requests >= MAX_REQUESTS:
            return None
        is_long = self._long_polls < MAX_LONG_POLLS
        held_until = min(deadline, monotonic() + LONG_POLL) if is_long else -math.inf

        def start() -> Request:
            wait = max(held_until - monotonic(), 0)  # so the copy of a late request gets its response at once
            return self.transport.start("GET", lookup_path(ref, group, wait), wait=wait, late_after=CALL_LATE)

        self._requests += 1
        self._long_polls += is_long
        try:
            return await race(start)
        finally:
            self._requests -= 1
            self._long_polls -= is_long

    def _failed(self, error: FanfoldError) -> None:
        if not error.temporary:
            raise error
        if error.code == "throttled":  # each node limits its own waits
            self.transport.leave_current_node()
        if not self.transport.closed:
            self.transport.warn_seldom(f"wait for a job: {error}; trying again")
