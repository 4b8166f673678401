"""The headers of a delivered job."""

from collections.abc import Container, Mapping
from typing import Any

# Copies of SingleJobHeaders and IDHeaders in internal/formats/queuewire, against which interop/libraries tests them.
SINGLE_JOB_PREFIXES = ("fanfold.", "__dlq.errors.", "aws.sns.", "amqp.header.fanfold.")
SINGLE_JOB_NAMES = {
    "ce_id",
    "aws.message.id",
    "aws.sender",
    "amqp.message-id",
    "amqp.dead-letter",
    "amqp.exchange",
    "amqp.expiration",
    "amqp.priority",
    "amqp.routing-key",
    "amqp.timestamp",
    "amqp.types",
    "amqp.user-id",
}
ID_HEADERS = ("fanfold.id", "ce_id", "aws.message.id", "amqp.message-id")


def _is_unlisted(name: str) -> bool:
    """The content type describes this job's value. Publishing chooses that of a new job from its data."""
    return name in SINGLE_JOB_NAMES or name.startswith(SINGLE_JOB_PREFIXES) or name.lower() == "content-type"


class Headers(dict[str, str]):
    """Lists only the headers that a new job may inherit. A lookup by name also finds those of this single job."""

    def __init__(self, received: Mapping[str, str], binary: Container[str]) -> None:
        """The values of the `binary` headers are not UTF-8, so their text would be wrong in a new job."""
        self._unlisted: dict[str, str] = {}
        for name, value in received.items():
            if _is_unlisted(name) or name in binary:
                self._unlisted[name] = value
            else:
                self[name] = value

    def __missing__(self, name: str) -> str:
        return self._unlisted[name]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or name in self._unlisted

    def __delitem__(self, name: str) -> None:
        self.pop(name)

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(name, self._unlisted.get(name, default))

    def pop(self, name: str, *default: Any) -> Any:
        if name in self._unlisted:
            return super().pop(name, self._unlisted.pop(name))
        return super().pop(name, *default)


def id_of(headers: Mapping[str, str]) -> str | None:
    for name in ID_HEADERS:
        if found := headers.get(name):
            return found
    return None
