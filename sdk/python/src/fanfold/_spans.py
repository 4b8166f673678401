"""OpenTelemetry spans, which are made only if the program has imported OpenTelemetry.

They follow its conventions for messaging, with the same names as the Go library's.
An error in tracing never fails a publish or a job.
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import cache
from importlib import import_module
from typing import Any

from ._log import log
from ._wire import TASK_HEADER, Json, text_of

_NO_SPAN: AbstractContextManager[None] = nullcontext()


def _is_on() -> bool:
    return "opentelemetry.trace" in sys.modules


def _api(name: str) -> Any:
    return import_module(f"opentelemetry.{name}")


_reported: set[tuple[str, type]] = set()


@contextmanager
def _tolerating(step: str) -> Iterator[None]:
    """Logs each kind of error once."""
    try:
        yield
    except Exception as error:
        if (step, type(error)) not in _reported:
            _reported.add((step, type(error)))
            log.warning("tracing cannot %s, and jobs continue without that: %s", step, text_of(error))


@cache
def _propagation() -> Any:
    """Returns None if the import fails, as it does if OTEL_PROPAGATORS names a package that is not installed."""
    with _tolerating("load its propagators"):
        return _api("propagate")
    return None


def trace_headers(traceparent: Callable[[], str | None] | None = None) -> dict[str, str]:
    """Returns the result of the program's function, or else the context and baggage as its propagators write them."""
    if traceparent or _is_on():
        with _tolerating("read the current context"):
            if traceparent and (given := traceparent()):
                return {"traceparent": given}
            headers: dict[str, str] = {}
            if _is_on() and _propagation():
                _propagation().inject(headers)
            return headers
    return {}


def _start(stack: ExitStack, operation: str, topic: str, attributes: Json, **options: Any) -> Any:
    trace = _api("trace")
    attributes = {
        "messaging.system": "fanfold",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
        **{name: value for name, value in attributes.items() if value is not None},
    }
    return stack.enter_context(
        trace.get_tracer("fanfold").start_as_current_span(
            f"{operation} {topic}",
            kind=trace.SpanKind.PRODUCER if operation == "send" else trace.SpanKind.CONSUMER,
            attributes=attributes,
            record_exception=False,
            set_status_on_exception=False,
            **options,
        )
    )


def _record(span: Any, error: BaseException) -> None:
    trace = _api("trace")
    span.record_exception(error)
    span.set_attribute("error.type", type(error).__name__)
    span.set_status(trace.Status(trace.StatusCode.ERROR, text_of(error)))


@contextmanager
def _span(start: Callable[[ExitStack], Any]) -> Iterator[None]:
    stack = ExitStack()
    span = None
    with _tolerating("start a span"):
        span = start(stack)
    try:
        yield
    except BaseException as error:
        if span is not None and type(error).__name__ != "Snooze":
            with _tolerating("record an error"):
                _record(span, error)
        raise
    finally:
        with _tolerating("end a span"):
            stack.close()


def sending(topic: str, headers: Mapping[str, str] | None = None) -> AbstractContextManager[None]:
    """Encloses the encoding and the publishing of jobs. `headers` are those of a single job."""
    if not _is_on():
        return _NO_SPAN
    return _span(lambda stack: _start(stack, "send", topic, {"fanfold.task": (headers or {}).get(TASK_HEADER)}))


def processing(jobs: Sequence[Any]) -> AbstractContextManager[None]:
    """Encloses a handler. Its span is linked to those that sent its jobs, and is the child of a single job's."""
    return _span(lambda stack: _start_processing(stack, jobs)) if _is_on() else _NO_SPAN


def _start_processing(stack: ExitStack, jobs: Sequence[Any]) -> Any:
    trace = _api("trace")
    context = _api("context")
    propagation = _propagation()
    empty = context.Context
    origins = [propagation.extract(job.headers, empty()) if propagation else empty() for job in jobs]
    senders = [trace.get_current_span(origin).get_span_context() for origin in origins]
    attributes: Json = {"messaging.batch.message_count": len(jobs)}
    if len(jobs) == 1:
        attributes = {
            "messaging.message.id": jobs[0].id or jobs[0].name,
            "fanfold.delivery.count": jobs[0].deliveries,
            "fanfold.task": jobs[0].headers.get(TASK_HEADER),
        }
    stack.callback(context.detach, context.attach(origins[0] if len(jobs) == 1 else empty()))
    links = [trace.Link(sender) for sender in senders if sender.is_valid]
    return _start(stack, "process", jobs[0].name.partition(":")[0], attributes, links=links)
