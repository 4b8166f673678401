"""Publishes jobs to Fanfold, and works on its queues. Times are seconds, or a timedelta."""

from ._client import AsyncFanfold, BatchHandler, Fanfold, Handler
from ._history import Attempt, History, JobError, JobInfo
from ._job import Job, Reject, RetryAfter, Snooze
from ._message import Message
from ._options import PublishOptions, QueueOptions, SubscribeOptions
from ._outbox import publish_tx, publish_tx_async
from ._publisher import BatchError, Published
from ._session import Advice, Depth
from ._wire import FanfoldError

__all__ = [
    "Advice",
    "AsyncFanfold",
    "Attempt",
    "BatchError",
    "BatchHandler",
    "Depth",
    "Fanfold",
    "FanfoldError",
    "Handler",
    "History",
    "Job",
    "JobError",
    "JobInfo",
    "Message",
    "PublishOptions",
    "Published",
    "QueueOptions",
    "Reject",
    "RetryAfter",
    "Snooze",
    "SubscribeOptions",
    "publish_tx",
    "publish_tx_async",
]
