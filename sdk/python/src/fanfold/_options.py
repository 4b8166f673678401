"""The keyword arguments that both clients take."""

from collections.abc import Callable, Mapping
from typing import Any, Literal, Protocol, TypedDict

from ._wire import Duration

Decode = Literal["json", "text", "bytes"] | Callable[[bytes], Any]
Encode = Literal["json"] | Callable[[Any], object]


class Flag(Protocol):
    """An Event of threading, asyncio or multiprocessing."""

    def is_set(self) -> bool: ...


class QueueOptions(TypedDict, total=False):
    """The settings of `fanfold queue create`, whose --help explains them."""

    visibility: Duration
    """The job of a dead worker comes again after this time."""
    max_running_time: Duration
    max_deliveries: int
    backoff: Duration
    max_backoff: Duration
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
    partitions: int
    replicas: int
    configs: dict[str, str]
    """The settings that have no keyword."""


class PublishOptions(TypedDict, total=False):
    """The fields of Message."""

    key: str | None
    id: str | None
    delay: Duration | None
    priority: int | None
    ttl: Duration | None
    headers: Mapping[str, str] | None
    encode: Encode | None


class SubscribeOptions(TypedDict, total=False):
    """How a worker works."""

    group: str | None
    """The queue's group. The default is the topic's name."""
    concurrency: int
    """How many handlers run at a time. The default is 1."""
    stop: Flag | None
    """Begins the shutdown when it is set. Without it, SIGINT and SIGTERM do so."""
    grace: Duration | None
    """How long handlers may go on in a shutdown. The default is no limit."""
    decode: Decode | None
    """Makes `job.data`. The default follows the header content-type, and is JSON without one."""
