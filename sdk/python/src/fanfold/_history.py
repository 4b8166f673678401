"""The state of a job, and its recent attempts."""

from dataclasses import dataclass, field
from datetime import datetime, timezone
from itertools import takewhile
from typing import Any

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
class JobResult:
    """The record of a job's success."""

    finished_at: datetime
    duration: float
    """In seconds."""
    worker: str
    attempt: int
    value: Any
    """As JSON values. It is None if the job has no value."""
    value_error: str | None
    """Why the value was not stored."""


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
    ending: str | None = field(default=None, compare=False)
    """One of "succeeded", "dead" and "no_result", or None if the job is not known to have ended."""
    result: JobResult | None = field(default=None, compare=False)
    """It is set if the ending is "succeeded"."""
    notes: tuple[str, ...] = field(default=(), compare=False)
    """The broker's remarks, such as why there is no result."""


def has_unreported_attempt(history: History) -> bool:
    """Whether an attempt since the last redrive has counted without its worker's verdict."""
    recent = takewhile(lambda attempt: not attempt.redriven, reversed(history.attempts))
    return any(attempt.counted and attempt.outcome in ("timed_out", "worker_lost") for attempt in recent)


def _result_of(shown: Json) -> JobResult:
    return JobResult(
        finished_at=datetime.fromtimestamp(shown["finished_at"] / 1000, timezone.utc),
        duration=shown.get("duration_ms", 0) / 1000,
        worker=shown.get("worker", ""),
        attempt=shown.get("attempt", 0),
        value=shown.get("value"),
        value_error=shown.get("value_error"),
    )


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
    return JobInfo(
        name=shown["job"],
        state=state,
        deliveries=shown["deliveries"],
        last_failure=shown.get("last_failure"),
        history=history,
        ending=shown.get("ending"),
        result=_result_of(shown["result"]) if shown.get("result") else None,
        notes=tuple(shown.get("notes", ())),
    )


def task_of(shown: Json) -> str | None:
    """Returns the task's name from such a response. The result has it too, because it can outlive the job's record."""
    name: str | None = shown.get("task") or shown.get("result", {}).get("task")
    return name
