"""The state of a job, and its recent attempts."""

from dataclasses import dataclass
from datetime import datetime, timezone

from ._wire import Json


@dataclass(frozen=True)
class JobError:
    """The error with which an attempt ended. Any of its fields may be empty."""

    type: str
    """Such as the class of an exception."""
    message: str
    stack: str


@dataclass(frozen=True)
class Attempt:
    """One entry in the history of a job."""

    started: datetime | None
    """None if the broker does not know it."""
    duration: float
    """In seconds."""
    worker: str
    """Such as "mailer.py on web-3"."""
    outcome: str
    """Such as "running", "failed", "rejected", "snoozed", "interrupted", "worker_lost" or "timed_out"."""
    counted: bool
    """Whether the attempt counts towards the queue's `max_deliveries`."""
    error: JobError | None
    trimmed: bool
    """Whether the broker has shortened or removed texts of this attempt to limit the size of the history."""
    redriven: bool
    """Whether the job became a dead letter after this attempt, and was then redriven."""


@dataclass(frozen=True)
class History:
    """The recent attempts of a job."""

    attempts: list[Attempt]
    """The oldest attempt comes first."""
    omitted: int
    """How many attempts the broker has dropped to limit the size of the history."""


@dataclass(frozen=True)
class JobInfo:
    """The state of a job in one queue."""

    name: str
    state: str
    """One of "ready", "locked", "delayed", "blocked", "dead" and "finished".

    It is "unknown" if the job is finished or dead, and the node could not check the dead letters yet.
    """
    deliveries: int
    last_failure: str | None
    """Why the last attempt failed, or why the job is a dead letter."""
    history: History
    """It is empty for a finished job, and with a broker of Fanfold 0.5."""


def _attempt_of(shown: Json) -> Attempt:
    started = shown.get("started")
    error = shown.get("error")
    return Attempt(
        started=datetime.fromtimestamp(started / 1000, timezone.utc) if started else None,
        duration=shown["duration_ms"] / 1000,
        worker=shown.get("worker", ""),
        outcome=shown["outcome"],
        counted=shown["counted"],
        error=JobError(error.get("type", ""), error.get("message", ""), error.get("stack", "")) if error else None,
        trimmed=shown.get("trimmed", False),
        redriven=shown.get("redriven", False),
    )


def job_info_of(shown: Json) -> JobInfo:
    """Reads the response to GET /v1/jobs/NAME."""
    recorded = shown.get("history") or {}
    history = History([_attempt_of(attempt) for attempt in recorded.get("attempts") or ()], recorded.get("omitted", 0))
    state = "unknown" if shown.get("may_be_dead") else shown["state"]
    return JobInfo(shown["job"], state, shown["deliveries"], shown.get("last_failure"), history)
