"""The forms of the HTTP API, which /v1/openapi.json describes."""

import base64
import math
from datetime import timedelta
from typing import Any, TypeVar
from urllib.parse import quote

T = TypeVar("T")
Json = dict[str, Any]
Duration = float | timedelta

TASK_HEADER = "fanfold.task"
MAX_BATCH = 100  # messages, jobs or receipts in one request


class FanfoldError(Exception):
    """A call has failed, or a job must stop.

    `code` is a code of the HTTP API, such as "denied" or "not_found", or one of these:
    "uncertain" (the call may have had its effect), "tls", "broker_too_old", "closed", "shutdown", "stuck"
    and "undecodable".
    `temporary` says whether waiting can cure it.
    """

    _was_deleted = False  # if_deleted has refused to create a queue again
    _unknown_field: str | None = None  # the field of the request that an older broker has refused

    def __init__(self, code: str, message: str, cause: BaseException | None = None) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.temporary = code in ("unavailable", "uncertain", "throttled")
        self.__cause__ = cause

    def __str__(self) -> str:
        return self.message


def broker_too_old() -> FanfoldError:
    """Brokers before 0.8 do not report their version.

    Those before 0.5 are recognised, without an extra request, by responses that no later broker gives:
    a job without its name or "visibility_ms", and the refusal of a name that 0.5 introduced.
    """
    return FanfoldError("broker_too_old", "this broker is older than Fanfold 0.5 and must be upgraded")


_WAS_DELETED = (
    "the queue was deleted while its topic stayed, so its finished jobs would run again; "
    'pass start="end" to skip all jobs in the topic, or if_deleted="rerun" to run them'
)


def error_of(problem: Json) -> FanfoldError:
    uncertain = problem["code"] == "unavailable" and not problem.get("not_stored")
    was_deleted = bool(problem.get("was_deleted"))
    message = _WAS_DELETED if was_deleted else problem["detail"]
    error = FanfoldError("uncertain" if uncertain else problem["code"], message)
    error._was_deleted = was_deleted
    error._unknown_field = problem.get("unknown_field")
    return error


def errors_of(results: list[Json]) -> list[FanfoldError | None]:
    return [error_of(result["error"]) if "error" in result else None for result in results]


def leaves_of(error: BaseException) -> list[BaseException]:
    """Unpacks what a TaskGroup raises. Python 3.10 lacks the class, and has it from a package."""
    members = getattr(error, "exceptions", ()) if type(error).__name__.endswith("ExceptionGroup") else ()
    return [leaf for member in members for leaf in leaves_of(member)] or [error]


def text_of(error: BaseException) -> str:
    try:
        return "; ".join(f"{type(leaf).__name__}: {leaf}".removesuffix(": ") for leaf in leaves_of(error))
    except Exception:  # a broken __str__ must not cost a job its answer
        return type(error).__name__


def bytes_of(record: Json, field: str = "value") -> bytes:
    text: str = record.get(field) or ""
    return base64.b64decode(text) if record.get(f"{field}_encoding") else text.encode()


def seconds(name: str, time: object) -> float:
    number = time.total_seconds() if isinstance(time, timedelta) else time
    if isinstance(number, int | float) and 0 <= number < math.inf:
        return number
    raise ValueError(f"{name} is {time!r}; it must be a number of seconds or a timedelta, at least 0")


def not_negative(delay: Duration) -> Duration:
    """A time that has just passed, as in `due - now`, means no delay."""
    if isinstance(delay, timedelta):
        return max(delay, timedelta())
    return max(delay, 0) if isinstance(delay, int | float) else delay


def duration(name: str, time: object) -> str | None:
    return None if time is None else f"{math.ceil(round(seconds(name, time) * 1000, 3))}ms"


def queue_path(topic: str, group: str | None, action: str = "") -> str:
    """Returns the path of an action such as "/take". More parameters can follow it, after "&"."""
    return f"/v1/queues/{quote(topic, safe='')}{action}?group={quote(topic if group is None else group, safe='')}"


def chunks(items: list[T], size: int) -> list[list[T]]:
    return [items[i : i + size] for i in range(0, len(items), size)]
