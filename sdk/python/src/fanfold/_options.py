"""The keyword arguments that both clients take."""

from collections.abc import Callable, Collection, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Literal, Protocol, TypedDict

from ._wire import Duration

Decode = Literal["json", "text", "bytes"] | Callable[[bytes], Any]
Encode = Literal["json"] | Callable[[Any], object]
Middleware = Callable[[Any, Callable[[], Any]], Any]
OnFailure = Callable[[Any, BaseException], object]

# What those who come from Celery try first. docs/guides/celery-and-bullmq.md has the whole list.
CELERY_OPTIONS = {
    "max_retries": "write max_attempts, which also counts the first attempt",
    "default_retry_delay": "write backoff",
    "retry_backoff": "write backoff, in seconds",
    "retry_backoff_max": "write max_backoff",
    "autoretry_for": "every exception causes a retry, unless the task has auto_retry=False",
    "acks_late": "a job is always acknowledged after its task",
    "bind": "call current_job() in the task",
    "time_limit": "set the queue's max_running_time",
    "soft_time_limit": "set the queue's max_running_time, and check current_job().stopped",
    "rate_limit": "set the queue's rate",
    "ignore_result": "results are kept only if the queue has keep_results",
    "countdown": "write delay",
    "eta": "write delay, as in delay=eta - datetime.now(timezone.utc)",
    "expires": "write ttl",
    "task_id": "write id",
}


class Flag(Protocol):
    """An Event of threading, asyncio or multiprocessing."""

    def is_set(self) -> bool: ...


class QueueOptions(TypedDict, total=False):
    """The settings of `fanfold queue create`, whose --help explains them."""

    visibility: Duration
    """The job of a dead worker comes again after this time."""
    max_running_time: Duration
    max_deliveries: int
    retry_for: Duration
    """Chooses `max_deliveries` so that a failing job is retried for at least this long. Set only one of the two."""
    backoff: Duration
    max_backoff: Duration
    replace_waiting: Duration
    """A new job replaces the waiting job with its key, until the key has waited this long."""
    keep_results: Duration
    """How long the queue keeps the result of each job that has succeeded."""
    dedup_window: Duration
    order_by_key: bool
    priorities: bool
    fair: bool
    ttl: Duration
    ttl_headers: bool
    on_expiry: Literal["dead-letter", "drop"]
    max_length: int | str
    """Such as 1000 or "64MiB"."""
    overflow: Literal["refuse", "drop-oldest"]
    rate: str
    """Such as "100/1m"."""
    key_rate: str
    concurrency: int
    """For all workers together."""
    key_concurrency: int
    dead_letter_topic: str
    dead_letter_queue: str
    start: str
    """Where a new queue begins: "beginning", which is the default, or "end"."""
    if_deleted: Literal["refuse", "rerun"]
    """What to do if the queue was deleted while its topic stayed, and there is no `start`.

    "refuse" raises the code "conflict". "rerun", the default, logs a warning and runs the finished jobs again.
    """
    partitions: int
    replicas: int
    configs: dict[str, str]
    """The settings that have no keyword."""


class JobOptions(TypedDict, total=False):
    """The options of one job, which Message explains."""

    key: str | None
    id: str | None
    delay: Duration | None
    priority: int | None
    ttl: Duration | None
    headers: Mapping[str, str] | None


class PublishOptions(JobOptions, total=False):
    """The fields of Message."""

    encode: Encode | None


class WorkOptions(TypedDict, total=False):
    """The options of every worker."""

    concurrency: int
    """How many handlers run at a time. The default is 1."""
    stop: Flag | None
    """Begins the shutdown when it is set. Without it, SIGINT and SIGTERM do so."""
    grace: Duration | None
    """How long handlers may go on in a shutdown. The default is no limit."""


class SubscribeOptions(WorkOptions, total=False):
    """The options of a worker with a handler."""

    group: str | None
    """The queue's group. The default is the topic's name."""
    decode: Decode | None
    """Makes `job.data`. The default follows the content-type header. Without one it tries JSON, text and bytes."""
    middleware: Sequence[Middleware] | None
    """Functions `f(job, call_next)` around the handler, the first one outermost. They are async if the handler is."""


class ScheduleTiming(TypedDict, total=False):
    """Give either `cron` or `every`. An option that is left out returns to its default."""

    cron: str | None
    """Minute, hour, day, month and weekday, such as "30 2 * * *"."""
    zone: str | None
    """The time zone of `cron`, such as "Europe/Berlin". The default is UTC."""
    every: Duration | None
    """The interval, in whole seconds."""
    missed: Literal["latest", "none", "all"]
    """Which ticks get a job after an outage. The default is "latest"."""
    max_missed: int
    """The limit for `missed="all"`. The default is 100."""
    overlap: Literal["allow", "skip"]
    """With "skip", a tick gets no job while the previous job is unfinished. The default is "allow"."""


class ScheduleOptions(ScheduleTiming, total=False):
    """When a schedule publishes, and the options of its jobs."""

    key: str | None
    headers: Mapping[str, str] | None
    encode: Encode | None


def check_options(given: Mapping[str, object], known: type, also: Collection[str] = ()) -> None:
    """Refuses a keyword that the TypedDict `known` lacks, because Python does not check those at run time."""
    for name in given:
        if name not in known.__annotations__ and name not in also:
            similar = get_close_matches(name, known.__annotations__, n=1)
            hint = f'; did you mean "{similar[0]}"?' if similar else ""
            hint = f"; {CELERY_OPTIONS[name]}" if name in CELERY_OPTIONS else hint
            raise TypeError(f'there is no option "{name}"{hint}')
