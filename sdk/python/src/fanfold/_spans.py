"""OpenTelemetry spans, which are made only if the program has imported OpenTelemetry.

They follow its conventions for messaging, with the same names as the Go library's.
"""

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from typing import Any

from ._wire import TASK_HEADER, Json, text_of

_NO_SPAN: AbstractContextManager[None] = nullcontext()


def _is_on() -> bool:
    return "opentelemetry.trace" in sys.modules


def _api(name: str) -> Any:
    return import_module(f"opentelemetry.{name}")


def trace_headers() -> dict[str, str]:
    """Returns the current trace context and baggage, as the program's propagators write them."""
    headers: dict[str, str] = {}
    if _is_on():
        _api("propagate").inject(headers)
    return headers


@contextmanager
def _span(operation: str, topic: str, attributes: Json, **options: Any) -> Iterator[None]:
    trace = _api("trace")
    attributes = {
        "messaging.system": "fanfold",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
        **{name: value for name, value in attributes.items() if value is not None},
    }
    with trace.get_tracer("fanfold").start_as_current_span(
        f"{operation} {topic}",
        kind=trace.SpanKind.PRODUCER if operation == "send" else trace.SpanKind.CONSUMER,
        attributes=attributes,
        record_exception=False,
        set_status_on_exception=False,
        **options,
    ) as span:
        try:
            yield
        except BaseException as error:
            if type(error).__name__ != "Snooze":
                span.record_exception(error)
                span.set_attribute("error.type", type(error).__name__)
                span.set_status(trace.Status(trace.StatusCode.ERROR, text_of(error)))
            raise


def sending(topic: str, headers: Mapping[str, str] | None = None) -> AbstractContextManager[None]:
    """Encloses the encoding and the publishing of jobs. `headers` are those of a single job."""
    return _span("send", topic, {"fanfold.task": (headers or {}).get(TASK_HEADER)}) if _is_on() else _NO_SPAN


def processing(jobs: Sequence[Any]) -> AbstractContextManager[None]:
    """Encloses a handler. Its span is linked to those that sent its jobs, and is the child of a single job's."""
    return _processing(jobs) if _is_on() else _NO_SPAN


@contextmanager
def _processing(jobs: Sequence[Any]) -> Iterator[None]:
    trace = _api("trace")
    context = _api("context")
    origins = [_api("propagate").extract(job.headers, context.Context()) for job in jobs]
    senders = [trace.get_current_span(origin).get_span_context() for origin in origins]
    attributes: Json = {"messaging.batch.message_count": len(jobs)}
    if len(jobs) == 1:
        attributes = {
            "messaging.message.id": jobs[0].id or jobs[0].name,
            "fanfold.delivery.count": jobs[0].deliveries,
            "fanfold.task": jobs[0].headers.get(TASK_HEADER),
        }
    attached = context.attach(origins[0] if len(jobs) == 1 else context.Context())
    try:
        links = [trace.Link(sender) for sender in senders if sender.is_valid]
        with _span("process", jobs[0].name.partition(":")[0], attributes, links=links):
            yield
    finally:
        context.detach(attached)
