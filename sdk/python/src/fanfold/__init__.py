"""Publishes jobs to Fanfold, and works on its queues. Times are seconds, or a timedelta."""

from ._client import AsyncFanfold, BatchHandler, Fanfold, Handler
from ._history import Attempt, History, JobError, JobInfo
from ._job import Job, Reject, RetryAfter, Snooze
from ._message import Message
from ._options import Middleware, PublishOptions, QueueOptions, ScheduleOptions, SubscribeOptions
from ._outbox import publish_tx, publish_tx_async
from ._publisher import BatchError, Published
from ._schedules import Schedule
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
    "Middleware",
    "PublishOptions",
    "Published",
    "QueueOptions",
    "Reject",
    "RetryAfter",
    "Schedule",
    "ScheduleOptions",
    "Snooze",
    "SubscribeOptions",
    "publish_tx",
    "publish_tx_async",
]
