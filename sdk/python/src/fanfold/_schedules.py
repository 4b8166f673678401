"""Schedules, as the HTTP API takes and returns them."""

import re
from dataclasses import dataclass
from datetime import datetime
from urllib.parse import quote

from ._message import Message, content_of, header_list, request_json
from ._options import Encode, ScheduleOptions, check_options
from ._wire import Json, duration

UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}


@dataclass(frozen=True)
class Schedule:
    """A schedule and its state."""

    name: str
    topic: str
    cron: str | None
    zone: str | None
    every: float | None
    """In seconds."""
    state: str
    """One of "active", "waiting", "paused", "held", "failing", "unknown" and "deleted"."""
    problem: str | None
    """Why the schedule is waiting, held, failing or unknown."""
    next: list[datetime]
    """The next ticks."""
    last_job: str | None
    """The name of the job that it has published last."""


def schedule_path(name: str, action: str = "") -> str:
    if not isinstance(name, str) or not name:
        raise TypeError(f"name is {name!r}; it must be the name of a schedule")
    return f"/v1/schedules/{quote(name, safe='')}{action}"


def encode_schedule(topic: str, data: object, options: ScheduleOptions, encode: Encode | None) -> str:
    """The job gets no trace context, which would change the schedule each time it is declared."""
    check_options(options, ScheduleOptions)
    message = Message(data, key=options.get("key"), headers=options.get("headers"), encode=options.get("encode"))
    value, headers = content_of(message, {}, encode)
    body = {name: options.get(name) for name in ("cron", "zone", "missed", "max_missed", "overlap")}
    for name in ("cron", "zone", "missed", "overlap"):
        if not isinstance(body[name], str | None):
            raise TypeError(f"{name} is {body[name]!r}; it must be a str")
    body.update(
        topic=topic,
        every=duration("every", options.get("every")),
        message={"key": message.key, "headers": header_list(headers), **value},
    )
    return request_json({name: value for name, value in body.items() if value is not None})


def _seconds_of(text: str) -> float:
    return sum(float(number) * UNIT_SECONDS[unit] for number, unit in re.findall(r"([\d.]+)(ms|[smhdw])", text))


def _time_of(text: str) -> datetime:
    # Before Python 3.11, fromisoformat reads neither "Z" nor fractions of every length.
    return datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z" if "." in text else "%Y-%m-%dT%H:%M:%S%z")


def schedule_of(shown: Json) -> Schedule:
    return Schedule(
        name=shown["name"],
        topic=shown["topic"],
        cron=shown.get("cron"),
        zone=shown.get("zone"),
        every=_seconds_of(shown["every"]) if "every" in shown else None,
        state=shown["state"],
        problem=shown.get("problem"),
        next=[_time_of(tick) for tick in shown.get("next") or ()],
        last_job=shown.get("last_job"),
    )
