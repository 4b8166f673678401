"""Takes the jobs of one worker, and abandons takes whose responses are lost, so that these count as no attempt."""

import json
import secrets
import socket
import sys
from collections.abc import Callable
from pathlib import PurePath
from time import monotonic
from urllib.parse import quote

from ._background import spawn, until
from ._leases import FIRST_ANSWER, NOT_STARTED, Lease, Leases
from ._transport import ATTEMPT, Transport, backoff
from ._wire import FanfoldError, Json, broker_too_old, errors_of

POLL = 1  # a take is short, so that a shutdown can wait for it
ABANDON_WITHIN = 30.0  # how long a worker keeps trying to abandon a take; then its jobs wait for their timeout
OPEN_TAKE = POLL + 1.0  # how long a shutdown waits for an open take before it abandons the take


def _worker_name() -> str:
    """Returns the name of this process in the history of a job."""
    path = PurePath(sys.argv[0] if sys.argv else "")
    program = path.parent.name if path.name == "__main__.py" else path.name
    return f"{'python' if program in ('', '-', '-c') else program} on {socket.gethostname()}"


class Takes:
    """Only the library's thread calls its methods."""

    def __init__(self, transport: Transport, topic: str, path: Callable[[str], str], leases: Leases) -> None:
        self.polling = False  # the broker may be holding a take until jobs arrive
        self._transport = transport
        self._topic = topic
        self._path = path
        self._leases = leases
        self._headers = {"Fanfold-Worker": quote(_worker_name(), errors="replace"), "Fanfold-Isolation": "true"}
        self._open_id: str | None = None
        self._abandoning: set[str] = set()
        self._outcomes = False  # the latest response came from a cluster that records outcomes and abandons takes
        self._closed = False

    async def take(self, most: int, idle: bool) -> list[Lease] | None:
        """Makes one request. It returns None after a failure that waiting can cure."""
        take_id = secrets.token_hex(16)  # the program may have seeded the `random` module
        acks = self._leases.acks_for_take()
        wait = POLL if idle and not acks else 0
        path = f"{self._path('/take')}&max={most}&wait={wait}s"
        # The broker reads this form, without spaces, fastest.
        body = json.dumps({"ack": [lease.taken["receipt"] for lease in acks]}, separators=(",", ":")) if acks else ""
        headers = {**self._headers, "Fanfold-Take-Id": take_id}
        # Fanfold 0.5 cannot abandon a take, so only the receipts in a late response can return its jobs.
        late = None if self._outcomes else self._give_back
        sent_at = monotonic()
        self.polling = wait > 0
        self._open_id = take_id
        response = await self._transport.send("POST", path, body, headers=headers, wait=wait, late=late)
        self._open_id = None
        self.polling = False
        if isinstance(response, FanfoldError):
            if response.code == "uncertain":
                self._abandon(take_id)
            # One bad receipt fails a whole take, so the acks go on by themselves.
            spawn(self._leases.deliver(acks, repeated=True))
            if not response.temporary and not acks:
                raise response
            self._transport.warn_seldom(f"take from {self._topic}: {response}; trying again")
            return None
        self._outcomes = response.get("outcomes", False)
        for lease, error in zip(acks, errors_of(response.get("acks", [])), strict=True):
            self._leases.settled(lease, error, repeated=False)
        if any("visibility_ms" not in taken for taken in response["messages"]):
            self._give_back(response)  # otherwise each restart of the worker would count as an attempt
            raise broker_too_old()
        return [self._leases.add(taken, sent_at, self._outcomes) for taken in response["messages"]]

    async def finish(self) -> None:
        """For a shutdown: waits briefly for the open take, abandons it if necessary, and waits briefly for that."""
        await until(lambda: self._open_id is None, OPEN_TAKE)
        if self._open_id is not None:
            self._abandon(self._open_id)
        await until(lambda: not self._abandoning, FIRST_ANSWER)

    def close(self) -> None:
        self._closed = True

    def _give_back(self, response: Json) -> None:
        for taken in response["messages"]:
            self._leases.answer(self._leases.add(taken, monotonic(), outcomes=False), NOT_STARTED)

    def _abandon(self, take_id: str) -> None:
        if take_id not in self._abandoning:
            self._abandoning.add(take_id)
            spawn(self._send_abandon(take_id)).add_done_callback(lambda _: self._abandoning.discard(take_id))

    async def _send_abandon(self, take_id: str) -> None:
        """A refusal is not logged, because it is the normal response of a cluster that still runs Fanfold 0.5."""
        body = json.dumps({"take": take_id})
        deadline = monotonic() + ABANDON_WITHIN
        failures = 0
        while not self._closed and monotonic() < deadline:
            timeout = min(FIRST_ANSWER * (failures + 1), ATTEMPT)
            response = await self._transport.send("POST", self._path("/abandon"), body, timeout=timeout)
            if not (isinstance(response, FanfoldError) and response.temporary):
                return
            await backoff(failures)
            failures += 1
