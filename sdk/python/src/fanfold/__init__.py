"""Publishes jobs to Fanfold, and works on its queues. Times are seconds, or a timedelta."""

from ._client import AsyncFanfold, Fanfold
from ._job import Job, Reject, RetryAfter, Snooze
from ._options import QueueOptions, SubscribeOptions
from ._publisher import BatchError, Message, Published
from ._session import Advice, Depth
from ._wire import FanfoldError

__all__ = [
    "Advice",
    "AsyncFanfold",
    "BatchError",
    "Depth",
    "Fanfold",
    "FanfoldError",
    "Job",
    "Message",
    "Published",
    "QueueOptions",
    "Reject",
    "RetryAfter",
    "Snooze",
    "SubscribeOptions",
]
