"""Encodes what a worker reports with an ack, for a queue that keeps results."""

import json
import re
from collections.abc import Callable
from itertools import accumulate
from typing import NamedTuple

from ._log import log
from ._message import data_encoder
from ._wire import text_of

# The broker's limits.
MAX_VALUE_BYTES = 256 * 1024
MAX_DEPTH = 100
MAX_ERROR = 1000

MAX_REQUEST_BYTES = 900_000  # for the values of one request; nginx accepts a body of 1 MiB by default
_STRING_OR_BRACKET = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|([][{}])')


class Result(NamedTuple):
    """One entry of a request's "results"."""

    value: bytes = b""  # as JSON; empty if there is none
    value_error: str = ""
    duration_ms: int = 0

    def to_json(self) -> str:
        if self.value_error:
            return json.dumps({"duration_ms": self.duration_ms, "value_error": self.value_error})
        value = f',"value":{self.value.decode()}' if self.value else ""
        return f'{{"duration_ms":{self.duration_ms}{value}}}'


def _is_too_deep(text: str) -> bool:
    if text.count("[") + text.count("{") <= MAX_DEPTH:
        return False
    steps = (1 if bracket in "[{" else -1 for bracket in _STRING_OR_BRACKET.findall(text) if bracket)
    return any(depth > MAX_DEPTH for depth in accumulate(steps))


def without_value(job: str, reason: str, duration_ms: int = 0) -> Result:
    reason = reason[:MAX_ERROR].encode(errors="replace").decode()
    log.warning("the result value of job %s is not stored: %s", job, reason)
    return Result(value_error=reason, duration_ms=duration_ms)


def encode_result(job: str, value: object, convert: Callable[[object], object] | None = None) -> Result:
    """Reports a bad value in the result instead of raising an error, which would repeat a job that has succeeded."""
    try:
        text = data_encoder.encode(convert(value) if convert else value)
        encoded = text.encode()
    except Exception as error:
        return without_value(job, f"the value cannot be encoded: {text_of(error).removeprefix('Mismatch: ')}")
    if len(encoded) > MAX_VALUE_BYTES:
        problem = f"the value has {len(encoded)} bytes of JSON, and the limit is {MAX_VALUE_BYTES}"
        return without_value(job, f"{problem}; store it elsewhere, and return its location")
    if _is_too_deep(text):
        return without_value(job, f"the value has more than {MAX_DEPTH} levels of nesting")
    return Result(encoded)


def with_results(body: str, results: list[Result | None]) -> str:
    """Adds the results, if there are any, to the JSON object of a request."""
    if not any(results):
        return body
    entries = ",".join(result.to_json() if result else "null" for result in results)
    return f'{body[:-1]},"results":[{entries}]}}'
