"""Publishes jobs to Fanfold, and works on its queues. Times are seconds, or a timedelta."""

from ._client import AsyncFanfold, BatchHandler, Fanfold, Handler
from ._endings import JobDead, NoResult, ValueNotStored
from ._history import Attempt, History, JobError, JobInfo, JobResult
from ._job import Job, Reject, RetryAfter, Snooze
from ._message import Message
from ._options import JobOptions, Middleware, PublishOptions, QueueOptions, ScheduleOptions, SubscribeOptions
from ._outbox import publish_tx, publish_tx_async
from ._publisher import BatchError, Published
from ._retries import RetryOptions
from ._schedules import Schedule
from ._session import Advice, Depth
from ._tasks import Enqueued, InvalidArguments, NotATask, Task, TaskCall, Tasks, UnknownTask, current_job
from ._waits import WaitTimeout
from ._wire import FanfoldError

__all__ = [
    "Advice",
    "AsyncFanfold",
    "Attempt",
    "BatchError",
    "BatchHandler",
    "Depth",
    "Enqueued",
    "Fanfold",
    "FanfoldError",
    "Handler",
    "History",
    "InvalidArguments",
    "Job",
    "JobDead",
    "JobError",
    "JobInfo",
    "JobOptions",
    "JobResult",
    "Message",
    "Middleware",
    "NoResult",
    "NotATask",
    "PublishOptions",
    "Published",
    "QueueOptions",
    "Reject",
    "RetryAfter",
    "RetryOptions",
    "Schedule",
    "ScheduleOptions",
    "Snooze",
    "SubscribeOptions",
    "Task",
    "TaskCall",
    "Tasks",
    "UnknownTask",
    "ValueNotStored",
    "WaitTimeout",
    "current_job",
    "publish_tx",
    "publish_tx_async",
]
