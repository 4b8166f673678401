"""What a handler gets, and what it can raise."""

import json
from functools import cache, lru_cache
from typing import Any, Generic

from ._headers import Headers, id_of
from ._leases import Event, Lease, Stopped, Verdict
from ._log import log
from ._options import Decode
from ._results import encode_result
from ._traces import job_error_of
from ._wire import Duration, FanfoldError, T, bytes_of, duration, leaves_of, not_negative, seconds, text_of

MAX_DELAY = 365 * 24 * 3600
MAX_REASON = 1000
KINDS = {"json": "JSON", "text": "UTF-8 text"}


def _decode_untyped(value: bytes) -> Any:
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return value
    if text.strip() in ("NaN", "Infinity", "-Infinity"):  # only Python takes these words for JSON
        return text
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return text


@lru_cache(maxsize=8)
def _decode_for(content_type: str) -> Decode:
    kind = content_type.partition(";")[0].strip().lower()
    if not kind:
        return _decode_untyped
    if kind.startswith("text/"):
        return "text"
    return "json" if kind.endswith(("/json", "+json")) else "bytes"


def _decode(value: bytes, decode: Decode) -> Any:
    try:
        if callable(decode):
            return decode(value)
        if decode == "bytes":
            return value
        return value.decode() if decode == "text" else json.loads(value.decode())
    except Exception as error:
        if all(choice_of(leaf) for leaf in leaves_of(error)):
            raise
        if callable(decode):
            raise FanfoldError("undecodable", f"the decode function failed: {text_of(error)}") from error
        problem = f"cannot decode the value as {KINDS[decode]}: {text_of(error)}"
        raise FanfoldError("undecodable", f"{problem}; set the decode option to read it in another way") from None


@cache
def _warn_once_of_no_results(topic: str) -> None:
    log.warning("set_result has no effect, because the queue of %s keeps no results; set its keep_results", topic)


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
    """The id that the job was published with, through any protocol."""
    traceparent: str | None
    headers: dict[str, str]
    """They can be passed on to a new job. Those of this single job, such as ce_id, are found only by name."""
    arguments: dict[str, Any] | None = None
    """The decoded arguments of a task by name, for `on_failure`. It is None until the worker has decoded them."""
    stopped: Stopped
    """A threading.Event that is set when the handler must stop. Once the handler has seen that, a return is no ack."""
    shutdown: Event
    """A threading.Event that is set when the worker begins to shut down, while the handler may still finish.

    A long job can save its progress and raise `Snooze(0)`. A return still acknowledges the job.
    """

    def __init__(self, lease: Lease, decode: Decode | None) -> None:
        taken = lease.taken
        headers: dict[str, str] = {}
        binary = []
        content_type = ""
        for header in taken.get("headers") or ():
            name = header["key"]
            if header.get("value_encoding"):
                binary.append(name)
                headers[name] = bytes_of(header).decode(errors="replace")
            else:
                headers[name] = header.get("value") or ""
            if name.lower() == "content-type":
                content_type = headers[name]
        self.headers = Headers(headers, binary)
        self.value = bytes_of(taken)
        self.data = _decode(self.value, decode or _decode_for(content_type))
        self.name = lease.name
        self.deliveries = taken["deliveries"]
        self.attempt = lease.attempt
        self.key = None if taken["key"] is None else bytes_of(taken, "key").decode(errors="replace")
        self.id = id_of(headers)
        self.traceparent = headers.get("traceparent")
        self.stopped = lease.stopped
        self.shutdown = lease.shutdown
        self._lease = lease

    @property
    def stop_reason(self) -> FanfoldError | None:
        """Why `stopped` is set. The code is "lease_ended", "cancelled", "ran_too_long" or "shutdown"."""
        return self._lease.stop_reason if self.stopped else None

    def set_result(self, value: object) -> None:
        """Sets the value that is stored as JSON if this attempt succeeds. The queue needs `keep_results`.

        If the value is too large or cannot be encoded, the job still succeeds, and its result has the reason.
        """
        if self._lease.is_copy:
            log.warning("set_result has no effect on a copy of job %s; call it in the handler's process", self.name)
        elif self._lease.result:
            self._lease.result = encode_result(self.name, value)
        else:
            _warn_once_of_no_results(self.name.partition(":")[0])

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


def choice_of(error: BaseException | None) -> str | None:
    """Returns "Reject", "RetryAfter" or "Snooze" if a handler chooses a verdict with this exception.

    A vendored or reloaded copy of the package has classes of its own, so isinstance would miss them. Their module's
    name tells them from unrelated classes, such as Celery's Reject. Copies rely on this, so the classes must stay here.
    """
    for kind in type(error).__mro__:
        in_a_copy = kind.__module__ == __name__ or str(kind.__module__).endswith("fanfold._job")
        if in_a_copy and kind.__name__ in ("Reject", "RetryAfter", "Snooze"):
            return kind.__name__
    return None


def _delay_of(error: Any) -> str | None:
    return duration("delay", error.delay)


def _reason_of(error: BaseException) -> str:
    try:
        return str(error)[:MAX_REASON]
    except Exception:  # a broken __str__ must not cost a job its answer
        return text_of(error)


def verdict_of(error: BaseException, traced: BaseException | None) -> Verdict:
    """Returns the verdict for an exception. The history gets the stack trace of `traced`."""
    choice = choice_of(error)
    if choice == "Snooze":
        return Verdict("snooze", delay=_delay_of(error))
    details = job_error_of(error, traced)
    if choice == "RetryAfter":
        return Verdict("nack", _reason_of(error), _delay_of(error), error=details)
    if choice == "Reject":
        return Verdict("reject", _reason_of(error), error=details)
    return Verdict("nack", text_of(error)[:MAX_REASON], error=details)


def verdict_after_stop(stop: FanfoldError, raised: BaseException | None = None) -> Verdict:
    """Returns the verdict for a job whose handler was told to stop. `raised` is what the handler then raised."""
    if stop.code != "shutdown":
        return verdict_of(stop, raised)
    if raised is not None and choice_of(raised) in ("Snooze", "Reject"):
        return verdict_of(raised, raised)
    details = None if raised is None else job_error_of(raised, raised)
    return Verdict("nack", str(stop), interrupted=True, error=details)
