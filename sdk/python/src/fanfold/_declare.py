"""Creates or changes a queue."""

import json
import re

from ._log import log
from ._options import QueueOptions, check_options
from ._transport import Transport
from ._wire import FanfoldError, Json, duration, queue_path

DURATIONS = (
    "visibility",
    "max_running_time",
    "retry_for",
    "backoff",
    "max_backoff",
    "dedup_window",
    "replace_waiting",
    "keep_results",
    "ttl",
    "push_timeout",
    "push_grace",
)
# Fields of the HTTP API that QueueOptions does not list. Their durations may also be strings, such as "5m".
OTHER_FIELDS = ("from", "push", "push_timeout", "push_grace", "push_secret", "new_push_secret", "take_over_push")


def _value_of(name: str, value: object) -> object:
    if name not in DURATIONS or (name in OTHER_FIELDS and isinstance(value, str)):
        return value
    return duration(name, value)


def body_of(settings: QueueOptions) -> Json:
    check_options(settings, QueueOptions, OTHER_FIELDS)
    if isinstance(settings.get("replace_waiting"), bool):
        raise TypeError("replace_waiting is a time limit in seconds, such as 600, or 0 to turn it off")
    if isinstance(settings.get("keep_results"), bool):
        raise TypeError("keep_results is a time in seconds, such as 86400, or 0 to turn it off")
    body = {name: _value_of(name, value) for name, value in settings.items()}
    if "start" in body:
        body["from"] = body.pop("start")
    if isinstance(body.get("max_length"), int):
        body["max_length"] = str(body["max_length"])
    if_deleted = body.pop("if_deleted", None)
    if if_deleted == "refuse":  # "rerun" is the default, and Fanfold 0.5 does not know the field
        body["if_deleted"] = if_deleted
    elif if_deleted not in (None, "rerun"):
        raise ValueError(f'if_deleted is {if_deleted!r}; it must be "refuse" or "rerun"')
    return body


def _with_option_names(text: str) -> str:
    """The HTTP field "from" is a keyword in Python, so the option is called start."""
    text = re.sub(r'"from": ?', "start=", text)
    return re.sub(r'"from"|^from\b', "start", text)


async def _put(transport: Transport, topic: str, group: str | None, body: Json) -> Json:
    try:
        return await transport.call("PUT", queue_path(topic, group), json.dumps(body))
    except FanfoldError as error:
        if error.code not in ("invalid", "conflict"):
            raise
        if error._unknown_field == "retry_for":
            reason = "retry_for needs Fanfold 0.7 or later; upgrade the brokers, or set max_deliveries instead"
            raise FanfoldError(error.code, f"declare {topic}: {reason}") from None
        if error._unknown_field != "if_deleted":
            raise FanfoldError(error.code, f"declare {topic}: {_with_option_names(error.message)}") from None
    log.warning("declare %s: if_deleted has no effect, because a broker before Fanfold 0.6 cannot check it", topic)
    del body["if_deleted"]
    return await _put(transport, topic, group, body)


async def declare(transport: Transport, topic: str, group: str | None, settings: QueueOptions) -> None:
    made = await _put(transport, topic, group, body_of(settings))
    if made.get("was_deleted"):
        log.warning(
            "declare %s: the queue had been deleted, and now runs the jobs in its topic again, including finished "
            'ones (jobs: %s); to prevent this, pass if_deleted="refuse" or start="end"',
            topic,
            made.get("jobs", "unknown"),
        )
    if removed := (made.get("removes") or {}).get("jobs"):
        log.warning("declare %s: the new settings remove waiting jobs (jobs: %s)", topic, removed)
    for note in made.get("notes") or ():
        log.warning("declare %s: %s", topic, _with_option_names(note))
