"""What a handler gets, and what it can raise."""

import json
import threading
from typing import Any, Generic

from ._leases import Lease, Verdict
from ._options import Decode
from ._wire import Duration, FanfoldError, T, bytes_of, duration, seconds, text_of

MAX_DELAY = 365 * 24 * 3600
MAX_REASON = 1000


def _decode(value: bytes, decode: Decode) -> Any:
    if callable(decode):
        return decode(value)
    if decode == "bytes":
        return value
    return value.decode() if decode == "text" else json.loads(value.decode())


def _decode_for(content_type: str) -> Decode:
    if content_type.startswith("text/"):
        return "text"
    return "bytes" if content_type == "application/octet-stream" else "json"


class Job(Generic[T]):
    """One delivery of a job."""

    data: T
    value: bytes
    """The bytes that were published."""
    name: str
    """Such as orders:0:17. It is the same at each delivery."""
    deliveries: int
    """1 at the first delivery."""
    key: str | None
    id: str | None
    traceparent: str | None
    headers: dict[str, str]
    stopped: threading.Event
    """Is set when the handler must stop. Its result then no longer counts."""

    def __init__(self, lease: Lease, decode: Decode | None) -> None:
        taken = lease.taken
        self.headers = {h["key"]: bytes_of(h).decode(errors="replace") for h in taken.get("headers") or ()}
        self.value = bytes_of(taken)
        self.data = _decode(self.value, decode or _decode_for(self.headers.get("content-type", "")))
        self.name = lease.name
        self.deliveries = taken["deliveries"]
        self.key = None if taken["key"] is None else bytes_of(taken, "key").decode(errors="replace")
        self.id = self.headers.get("fanfold.id") or self.headers.get("ce_id")
        self.traceparent = self.headers.get("traceparent")
        self.stopped = lease.stopped
        self._lease = lease

    @property
    def stop_reason(self) -> FanfoldError | None:
        """Why `stopped` is set. The code is "lease_ended", "cancelled", "ran_too_long" or "shutdown"."""
        return self._lease.stop_reason

    def __repr__(self) -> str:
        return f"<Job {self.name}, delivery {self.deliveries}>"


def _checked(delay: Duration) -> Duration:
    if seconds("delay", delay) > MAX_DELAY:
        raise ValueError(f"delay is {delay}; it must be at most 365 days")
    return delay


class Reject(Exception):
    """Raise it to make the job a dead letter at once."""


class RetryAfter(Exception):
    """Raise it to fail the delivery, and to wait for `delay` instead of the queue's backoff."""

    def __init__(self, delay: Duration, reason: str = "the handler asked for a retry") -> None:
        super().__init__(delay, reason)
        self.delay = _checked(delay)

    def __str__(self) -> str:
        return str(self.args[1])


class Snooze(Exception):
    """Raise it to get the job again after `delay`. That uses up no delivery."""

    def __init__(self, delay: Duration) -> None:
        super().__init__(delay)
        self.delay = _checked(delay)


def verdict_of(error: BaseException) -> Verdict:
    if isinstance(error, Snooze):
        return Verdict("snooze", delay=duration("delay", error.delay))
    if isinstance(error, RetryAfter):
        return Verdict("nack", str(error)[:MAX_REASON], duration("delay", error.delay))
    if isinstance(error, Reject):
        return Verdict("reject", str(error)[:MAX_REASON])
    return Verdict("nack", text_of(error)[:MAX_REASON])
