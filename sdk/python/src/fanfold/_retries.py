"""The limit on attempts and the backoff that a task has of its own."""

import random
from typing import TypedDict

from ._job import MAX_DELAY
from ._leases import Verdict
from ._options import check_options
from ._wire import Duration, duration, seconds

DEFAULT_MAX_BACKOFF = 3600
JITTER = 0.2  # as for a queue's backoff, so that jobs which failed together are not retried together


class RetryOptions(TypedDict, total=False):
    """A task's own retries. The queue's settings apply to what is left out, and its `max_deliveries` always does."""

    max_attempts: int
    """A job that fails so many times becomes a dead letter. With 1 it is not retried."""
    backoff: Duration
    """The wait after the first failure, which doubles with each further one."""
    max_backoff: Duration
    """The longest wait. The default is an hour, or `backoff` if that is longer."""
    auto_retry: bool
    """With False, only RetryAfter retries a job, and any other failure makes it a dead letter. The default is True."""


class Retries:
    def __init__(self, options: RetryOptions) -> None:
        check_options(options, RetryOptions)
        self.max_attempts = options.get("max_attempts")
        if self.max_attempts is not None and (type(self.max_attempts) is not int or self.max_attempts < 1):
            raise ValueError(f"max_attempts is {self.max_attempts!r}; it must be a whole number, at least 1")
        if "max_backoff" in options and "backoff" not in options:
            raise ValueError("max_backoff needs backoff; the queue's own backoff has the queue's limit")
        self._backoff = seconds("backoff", options["backoff"]) if "backoff" in options else None
        longest = options.get("max_backoff", max(DEFAULT_MAX_BACKOFF, self._backoff or 0))
        self._max_backoff = min(seconds("max_backoff", longest), MAX_DELAY)
        self.auto_retry = options.get("auto_retry", True)
        if not isinstance(self.auto_retry, bool):
            raise TypeError(f"auto_retry is {self.auto_retry!r}; it must be True or False")

    def to_json(self) -> RetryOptions:
        options: RetryOptions = {"auto_retry": self.auto_retry}
        if self.max_attempts is not None:
            options["max_attempts"] = self.max_attempts
        if self._backoff is not None:
            options["backoff"] = self._backoff
            options["max_backoff"] = self._max_backoff
        return options

    def forbids_retry_after(self, attempt: int) -> str | None:
        """Returns the setting by which a job is not retried if that attempt has crashed or timed out."""
        if self.is_last(attempt):
            return f"the task's max_attempts is {self.max_attempts}"
        return "the task's auto_retry is off" if attempt > 0 and not self.auto_retry else None

    def is_last(self, attempt: int) -> bool:
        return self.max_attempts is not None and attempt >= self.max_attempts

    def apply(self, attempt: int, failure: Verdict) -> Verdict:
        """Returns the verdict for an attempt that has failed, and counts. RetryAfter keeps its delay."""
        if self.is_last(attempt) or not (self.auto_retry or failure.delay):
            return Verdict("reject", failure.reason, error=failure.error)
        if self._backoff is None or failure.delay:
            return failure
        wait = min(self._backoff * 2 ** min(attempt - 1, 60), self._max_backoff)
        return failure._replace(delay=duration("backoff", wait * random.uniform(1 - JITTER, 1)))
