"""What a handler gets, and what it can raise."""

import json
from typing import Any, Generic

from ._leases import Event, Lease, Stopped, Verdict
from ._options import Decode
from ._traces import job_error_of
from ._wire import Duration, FanfoldError, T, bytes_of, duration, not_negative, seconds, text_of

MAX_DELAY = 365 * 24 * 3600
MAX_REASON = 1000
# What publish writes by itself. A job that is published with the headers of another must not inherit it.
OWN_HEADERS = ("fanfold.id", "fanfold.deliver.after", "fanfold.deliver.at", "fanfold.priority", "fanfold.ttl")
OWN_TYPES = ("application/json", "text/plain", "application/octet-stream")


def _decode(value: bytes, decode: Decode) -> Any:
    if callable(decode):
        return decode(value)
    if decode == "bytes":
        return value
    return value.decode() if decode == "text" else json.loads(value.decode())


def _decode_for(content_type: str) -> Decode:
    kind = content_type.partition(";")[0].strip().lower()
    if kind.startswith("text/"):
        return "text"
    return "json" if not kind or kind.endswith(("/json", "+json")) else "bytes"


def _is_own(key: str, value: str) -> bool:
    return key in OWN_HEADERS or (key.lower() == "content-type" and value in OWN_TYPES)


class Job(Generic[T]):
    """One delivery of a job."""

    data: T
    value: bytes
    """The bytes that were published."""
    name: str
    """Such as orders:0:17. It is the same at each delivery."""
    deliveries: int
    """1 at the first delivery. It includes the deliveries that a shutdown or another job's crash has interrupted."""
    attempt: int
    """1 at the first attempt. It includes only the attempts that count towards the queue's `max_deliveries`."""
    key: str | None
    id: str | None
    traceparent: str | None
    headers: dict[str, str]
    """Without those that publish makes from the data and its options, so they can be passed on."""
    stopped: Stopped
    """A threading.Event that is set when the handler must stop. Its result then no longer counts."""
    shutdown: Event
    """A threading.Event that is set when the worker begins to shut down, while the handler may still finish.

    A long job can save its progress and raise `Snooze(0)`. A return still acknowledges the job.
    """

    def __init__(self, lease: Lease, decode: Decode | None) -> None:
        taken = lease.taken
        headers = {h["key"]: bytes_of(h).decode(errors="replace") for h in taken.get("headers") or ()}
        self.headers = {key: value for key, value in headers.items() if not _is_own(key, value)}
        self.value = bytes_of(taken)
        content_type = next((value for key, value in headers.items() if key.lower() == "content-type"), "")
        self.data = _decode(self.value, decode or _decode_for(content_type))
        self.name = lease.name
        self.deliveries = taken["deliveries"]
        self.attempt = taken.get("attempt") or self.deliveries
        self.key = None if taken["key"] is None else bytes_of(taken, "key").decode(errors="replace")
        self.id = headers.get("fanfold.id") or headers.get("ce_id")
        self.traceparent = headers.get("traceparent")
        self.stopped = lease.stopped
        self.shutdown = lease.shutdown
        self._lease = lease

    @property
    def stop_reason(self) -> FanfoldError | None:
        """Why `stopped` is set. The code is "lease_ended", "cancelled", "ran_too_long" or "shutdown"."""
        return self._lease.stop_reason if self.stopped else None

    def __repr__(self) -> str:
        return f"<Job {self.name}, delivery {self.deliveries}>"


def _checked(delay: Duration) -> Duration:
    delay = not_negative(delay)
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


def _reason_of(error: BaseException) -> str:
    try:
        return str(error)[:MAX_REASON]
    except Exception:  # a broken __str__ must not cost a job its answer
        return text_of(error)


def verdict_of(error: BaseException, traced: BaseException | None) -> Verdict:
    """Returns the verdict for an exception. The history gets the stack trace of `traced`."""
    if isinstance(error, Snooze):
        return Verdict("snooze", delay=duration("delay", error.delay))
    details = job_error_of(error, traced)
    if isinstance(error, RetryAfter):
        return Verdict("nack", _reason_of(error), duration("delay", error.delay), error=details)
    if isinstance(error, Reject):
        return Verdict("reject", _reason_of(error), error=details)
    return Verdict("nack", text_of(error)[:MAX_REASON], error=details)


def verdict_after_stop(stop: FanfoldError, raised: BaseException | None = None) -> Verdict:
    """Returns the verdict for a job whose handler was told to stop. `raised` is what the handler then raised."""
    if stop.code != "shutdown":
        return verdict_of(stop, raised)
    if isinstance(raised, Snooze | Reject):
        return verdict_of(raised, raised)
    return Verdict("nack", str(stop), interrupted=True)
