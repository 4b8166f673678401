"""Takes the jobs of one worker, and abandons takes whose responses are lost, so that these count as no attempt."""

import asyncio
import json
import random
import secrets
import socket
import sys
from collections.abc import Awaitable, Callable
from pathlib import PurePath
from urllib.parse import quote

from ._background import spawn, until
from ._clock import monotonic
from ._leases import FIRST_ANSWER, NOT_STARTED, Lease, Leases
from ._requests import OpenRequests, Request, race
from ._results import with_results
from ._transport import Transport, backoff
from ._wire import FanfoldError, Json, broker_too_old, errors_of

POLL = 1  # a take is short, so that a shutdown can wait for it
# How long a take with acks waits for jobs, so that the broker can store the acks and the next locks in one write.
# It is short, because only the response confirms the acks.
ACK_POLL = "20ms"
ABANDON_WITHIN = 30.0  # how long a worker keeps trying to abandon a take; then its jobs wait for their timeout
ABANDON_AFTER = 1.5  # the shortest time for which a late take may stay silent before it is abandoned
# After a take has stayed silent, more will probably follow. For ALERT_FOR seconds, takes can then be late sooner.
ALERT_FOR = 10.0
ALERT_MIN_LATE = 0.1
SLOW_FOR = 60.0  # how long a worker stays more patient after an abandoned take has returned jobs after all
OPEN_TAKE = POLL + 1.0  # how long a worker waits for an open take to end; a shutdown then abandons the take


def _worker_name() -> str:
    """Returns the name of this process in the list of workers and in the history of a job."""
    path = PurePath(sys.argv[0] if sys.argv else "")
    program = path.parent.name if path.name == "__main__.py" else path.name
    return f"{'python' if program in ('', '-', '-c') else program} on {socket.gethostname()}"


def _is_before_05(response: Json) -> bool:
    return any("visibility_ms" not in taken for taken in response["messages"])


class Takes:
    """Only the library's thread calls its methods."""

    def __init__(
        self,
        transport: Transport,
        topic: str,
        path: Callable[[str], str],
        leases: Leases,
        start_late: Callable[[list[Lease]], Awaitable[None]],
    ) -> None:
        """`start_late` gets the jobs of late takes. It starts them, or gives them back if no handler is free."""
        self.polling = False  # the broker may be holding a take until jobs arrive
        self._transport = transport
        self._topic = topic
        self._path = path
        self._leases = leases
        self._headers = {
            "Fanfold-Worker": quote(_worker_name(), errors="replace"),
            "Fanfold-Worker-Host": quote(socket.gethostname(), errors="replace"),
            "Fanfold-Isolation": "true",
        }
        self._start_late = start_late
        self._requests = OpenRequests()
        self._awaited: set[str] = set()  # the ids of the open takes that are not abandoned
        self._abandoning: set[str] = set()
        self._alert_until = 0.0
        self._slow_take = 0.0  # how long that take has needed
        self._slow_until = 0.0
        self._kept: Request | None = None  # see _close_abandoned
        self._closed = False

    async def take(self, most: int, idle: bool) -> list[Lease] | None:
        """Makes one request. It returns None if that is late, or after a failure that waiting can cure."""
        take_id = secrets.token_hex(16)  # the program may have seeded the `random` module
        acks = self._leases.acks_for_take()
        wait = POLL if idle and not acks else 0
        # While other handlers run, a wait would hold up their acks.
        acks_all = 0 < len(acks) == len(self._leases.held)
        wait_text = ACK_POLL if acks_all else f"{wait}s"
        path = f"{self._path('/take')}&max={most}&wait={wait_text}"
        # The broker reads this form, without spaces, fastest.
        body = json.dumps({"ack": [lease.taken["receipt"] for lease in acks]}, separators=(",", ":")) if acks else ""
        body = with_results(body, [lease.result for lease in acks])
        headers = {**self._headers, "Fanfold-Take-Id": take_id}
        sent_at = monotonic()
        late_after = self._transport.late_after("take", ALERT_MIN_LATE) if sent_at < self._alert_until else None
        request = self._transport.start("POST", path, body, headers=headers, wait=wait, late_after=late_after)
        self._requests.add(request)
        self._awaited.add(take_id)
        self.polling = wait > 0
        in_time = await request.in_time()
        self.polling = False
        if not in_time:
            spawn(self._leases.deliver(acks, repeated=True))
            spawn(self._follow_late(request, take_id, acks, sent_at))
            return None
        self._awaited.discard(take_id)
        response = request.result.result()
        if isinstance(response, FanfoldError):
            # One bad receipt fails a whole take, so the acks go on by themselves.
            spawn(self._leases.deliver(acks, repeated=True))
            if not response.temporary and not acks:
                raise response
            self._failed(take_id, response)
            return None
        for lease, error in zip(acks, errors_of(response.get("acks", [])), strict=True):
            self._leases.settled(lease, error, repeated=False)
        if _is_before_05(response):
            self._give_back(response)  # otherwise each restart of the worker would count as an attempt
            raise broker_too_old()
        return self._leases_of(response, sent_at)

    def has_open_take(self) -> bool:
        return bool(self._awaited)

    async def finish(self) -> None:
        """For a shutdown: waits briefly for the open takes, abandons them if necessary, and waits briefly for that."""
        await until(lambda: not self._awaited, OPEN_TAKE)
        for take_id in list(self._awaited):
            self._abandon(take_id)
        await until(lambda: not self._abandoning, FIRST_ANSWER)

    def close(self) -> None:
        self._closed = True
        self._requests.cancel_all()

    async def _follow_late(self, request: Request, take_id: str, acks: list[Lease], sent_at: float) -> None:
        # With a fixed delay, takes and abandons could alternate in step with a round-robin balancer.
        slow_take = self._slow_take if monotonic() < self._slow_until else 0
        patience = max(ABANDON_AFTER, 2 * request.late_after, slow_take) * random.uniform(1, 2)
        await asyncio.wait([request.result], timeout=patience)
        if not request.result.done() and not request.status:
            self._transport.warn_seldom(f"take from {self._topic}: a node does not respond; continuing without it")
            self._alert_until = monotonic() + ALERT_FOR
            self._abandon(take_id, request)
        # Fanfold 0.5 cannot abandon a take, so only the receipts in its response can return the jobs.
        response = await request.response()
        abandoned = take_id not in self._awaited
        self._awaited.discard(take_id)
        if self._closed:
            return
        if isinstance(response, FanfoldError):
            if not abandoned:
                self._failed(take_id, response)
            return
        for lease, error in zip(acks, errors_of(response.get("acks", [])), strict=True):
            if not error:
                self._leases.settled(lease, None, repeated=True)
        if abandoned and response["messages"]:
            # Takes with a large job can be slow while empty ones are fast. If each were abandoned, it would never run.
            # A take that is really lost must still be abandoned before its locks expire.
            self._slow_take = min(monotonic() - sent_at, response["messages"][0].get("visibility_ms", 0) / 1000 / 3)
            self._slow_until = monotonic() + SLOW_FOR
        if abandoned or _is_before_05(response):
            self._give_back(response)
        else:
            await self._start_late(self._leases_of(response, sent_at))

    def _failed(self, take_id: str, error: FanfoldError) -> None:
        if error.code == "uncertain":
            self._abandon(take_id)
        if not self._closed:
            self._transport.warn_seldom(f"take from {self._topic}: {error}; trying again")

    def _leases_of(self, response: Json, sent_at: float) -> list[Lease]:
        outcomes = response.get("outcomes", False)
        keep_results = response.get("keep_results", False)
        return [self._leases.add(taken, sent_at, outcomes, keep_results) for taken in response["messages"]]

    def _give_back(self, response: Json) -> None:
        for taken in response["messages"]:
            self._leases.answer(self._leases.add(taken, monotonic(), outcomes=False), NOT_STARTED)

    def _abandon(self, take_id: str, take: Request | None = None) -> None:
        self._awaited.discard(take_id)
        if take_id not in self._abandoning:
            self._abandoning.add(take_id)
            spawn(self._send_abandon(take_id, take)).add_done_callback(lambda _: self._abandoning.discard(take_id))

    def _close_abandoned(self, take: Request) -> None:
        """Frees a proxy's connections. One take stays open, so that the client notices if takes are only slow."""
        if self._kept and not self._kept.result.done():
            take.cancel()
        else:
            self._kept = take

    async def _send_abandon(self, take_id: str, take: Request | None) -> None:
        """A refusal is not logged, because it is the normal response of a cluster that still runs Fanfold 0.5."""
        body = json.dumps({"take": take_id})
        deadline = monotonic() + ABANDON_WITHIN
        failures = 0
        while not self._closed and monotonic() < deadline:
            response = await race(
                lambda: self._requests.add(self._transport.start("POST", self._path("/abandon"), body))
            )
            if take and not isinstance(response, FanfoldError):
                self._close_abandoned(take)
            if not (isinstance(response, FanfoldError) and response.temporary):
                return
            await backoff(failures)
            failures += 1
