"""Encodes a job's data, headers and options. It runs in the caller's thread, so a mistake is raised there."""

import base64
import json
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, fields, is_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum
from uuid import UUID, uuid4

from ._options import Encode, PublishOptions, check_options
from ._wire import Duration, Json, duration, not_negative


@dataclass(frozen=True)
class Message:
    """A job to publish."""

    data: object
    """A str is sent as text, bytes as they are, and anything else as JSON."""
    _: KW_ONLY
    key: str | None = None
    """Chooses the partition. A queue may also keep order, or have limits, by key."""
    id: str | None = None
    """A queue with `dedup_window` makes one job for each id."""
    delay: Duration | None = None
    priority: int | None = None
    """From 0 to 255, the highest first. The queue needs `priorities`."""
    ttl: Duration | None = None
    """How long the job may wait. The queue needs `ttl_headers`."""
    headers: Mapping[str, str] | None = None
    encode: Encode | None = None
    """A function whose result is sent in place of the data, or "json" to send even a str as JSON."""


@dataclass(frozen=True)
class Encoded:
    """One message of a publish request."""

    json: str
    size: int
    """The length of `json` in bytes of UTF-8."""
    key: str | None
    has_id: bool


def message_of(data: object, options: PublishOptions) -> Message:
    check_options(options, PublishOptions)
    return Message(data, **options)


def _json_value_of(value: object) -> object:
    """Converts the types that the json module does not know."""
    if isinstance(value, Message):
        raise TypeError("it contains a Message, which is only for publish_batch")
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in fields(value)}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, UUID | Decimal):  # most readers of JSON would round a decimal that is written as a number
        return str(value)
    raise TypeError(f"it contains a value of type {type(value).__name__}")


data_encoder = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"), default=_json_value_of)
request_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def _json_of(data: object) -> str:
    try:
        text = data_encoder.encode(data)
    except (TypeError, ValueError) as error:
        kind = TypeError if isinstance(error, TypeError) else ValueError
        raise kind(f"cannot encode the data as JSON: {error}; convert it, or set the encode option") from error
    # UTF-8 cannot hold half of a surrogate pair, but a JSON escape can.
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


def _check_unicode(what: str, text: object) -> None:
    if isinstance(text, str) and not text.isascii():
        try:
            text.encode()
        except UnicodeEncodeError as error:
            raise ValueError(f"{what} is not valid Unicode: it has a lone surrogate at index {error.start}") from None


def _check_text(what: str, text: object) -> None:
    if text is not None and not isinstance(text, str):
        raise TypeError(f"{what} must be a str, not {type(text).__name__}; convert it with str()")
    _check_unicode(what, text)


def check_encode(encode: Encode | None) -> Encode | None:
    if callable(encode) or encode in (None, "json"):
        return encode
    raise ValueError(f'encode is {encode!r}; it must be "json" or a function')


def _value_of(data: object, encode: Encode | None) -> tuple[str, Json]:
    if check_encode(encode) == "json":
        return "application/json", {"value": _json_of(data)}
    if callable(encode):
        data = encode(data)
        if data is None:
            raise TypeError("the encode function returned None; it must return the value to publish")
    if isinstance(data, str):
        _check_unicode("the data", data)
        return "text/plain", {"value": data}
    if isinstance(data, bytes | bytearray | memoryview):
        return "application/octet-stream", {"value": base64.b64encode(data).decode(), "value_encoding": "base64"}
    return "application/json", {"value": _json_of(data)}


def content_of(message: Message, trace: Mapping[str, str], encode: Encode | None) -> tuple[Json, dict[str, str]]:
    """Returns a job's value, and all its headers. `encode` applies unless the message has that option."""
    content_type, value = _value_of(message.data, message.encode or encode)
    _check_text("key", message.key)
    _check_text("id", message.id)
    headers = {"content-type": content_type, **trace}
    for name, text in (message.headers or {}).items():
        _check_text("the name of a header", name)
        _check_text(f"the {name} header", text)
        headers[name.lower() if name.lower() in ("content-type", "traceparent") else name] = text
    return value, {name: text for name, text in headers.items() if text is not None}


def header_list(headers: Mapping[str, str]) -> list[Json]:
    return [{"key": name, "value": text} for name, text in headers.items()]


def encode_message(message: Message, trace: Mapping[str, str], encode: Encode | None) -> Encoded:
    if not isinstance(message, Message):
        raise TypeError(f"a batch has a {type(message).__name__}; wrap each job in Message(...)")
    body, headers = content_of(message, trace, encode)
    if "ce_specversion" in headers:  # a CloudEvent must have an id, which headers that are passed on lack
        headers.setdefault("ce_id", message.id or str(uuid4()))
    body.update(
        key=message.key,
        id=message.id,
        priority=message.priority,
        delay=duration("delay", message.delay and not_negative(message.delay)),
        ttl=duration("ttl", message.ttl),
        headers=header_list(headers),
    )
    text = request_json({name: value for name, value in body.items() if value is not None})
    return Encoded(text, len(text.encode()), message.key, bool(message.id))
