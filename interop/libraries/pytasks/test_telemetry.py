"""Tasks under the real SDKs of OpenTelemetry and Sentry, which export to memory."""

import logging
import os
import re
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg
import sentry_sdk
from fanfold import Fanfold, Reject, RetryAfter, Snooze, Tasks, current_job
from opentelemetry import trace
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from rig import BINARY, LIMIT, Rig
from sentry_sdk.envelope import Envelope
from sentry_sdk.transport import Transport

EXPORTER = InMemorySpanExporter()
PROVIDER = TracerProvider()
PROVIDER.add_span_processor(SimpleSpanProcessor(EXPORTER))
trace.set_tracer_provider(PROVIDER)
AioHttpClientInstrumentor().instrument()
TRACER = trace.get_tracer("test")

BROKEN_TRACING = """
import os
os.environ["OTEL_PROPAGATORS"] = "tracecontext,not-installed"
from fanfold import Fanfold, Tasks
from opentelemetry import trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

class Broken(SpanProcessor):
    def on_start(self, span, parent_context=None):
        raise ConnectionError("no collector")

trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(Broken())
tasks = Tasks(Fanfold(os.environ["QUEUE_URL"]))
send = tasks.task(queue="q", name="send")(lambda: None)
"""


def current_trace() -> str:
    return f"{trace.get_current_span().get_span_context().trace_id:032x}"


class Working(Rig):
    def work(self, tasks: Tasks) -> None:
        stop = threading.Event()
        done = ThreadPoolExecutor().submit(tasks.work, stop=stop, concurrency=4)
        self.addCleanup(done.result, LIMIT)
        self.addCleanup(stop.set)


class Traces(Working):
    def spans(self, name: str, count: int) -> list[ReadableSpan]:
        def finished() -> list[ReadableSpan]:
            return [span for span in EXPORTER.get_finished_spans() if span.name == name]

        self.soon(lambda: len(finished()) >= count)
        return finished()

    def test_each_job_continues_the_trace_of_its_own_request(self) -> None:
        tasks = Tasks(self.client)
        pairs = []

        @tasks.task(queue="plain")
        def plain(expected: str) -> None:
            pairs.append((expected, current_trace()))

        @tasks.task(queue="async")
        async def coroutine(expected: str) -> None:
            pairs.append((expected, current_trace()))

        def request(number: int) -> None:
            with TRACER.start_as_current_span("request"):
                (plain if number % 2 else coroutine).enqueue(current_trace())

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(request, range(100)))
        self.work(tasks)
        self.soon(lambda: len(pairs) == 100)
        self.assertEqual([pair for pair in pairs if pair[0] != pair[1]], [])
        senders = {span.context.span_id for span in self.spans("send plain", 50)}
        self.assertEqual({span.parent.span_id for span in self.spans("process plain", 50) if span.parent}, senders)

    def test_a_failure_marks_its_span(self) -> None:
        tasks = Tasks(self.client)

        @tasks.task(queue="q", max_attempts=1)
        def fail() -> None:
            raise KeyError("tray")

        fail.enqueue()
        self.work(tasks)
        [span] = self.spans("process q", 1)
        self.assertEqual((span.kind, span.status.status_code), (trace.SpanKind.CONSUMER, trace.StatusCode.ERROR))
        self.assertLessEqual(
            {"fanfold.task": "fail", "error.type": "KeyError"}.items(), dict(span.attributes or {}).items()
        )

    def test_broken_tracing_fails_no_job(self) -> None:
        self.write("app.py", BROKEN_TRACING)
        self.exits(self.start("-c", "import app; app.send.enqueue(); app.send.enqueue()"), 0)
        worker = self.start("-m", "fanfold", "worker", "app:tasks")
        self.broker.await_success("q")
        self.stop(worker)
        for step in ("load its propagators", "start a span"):
            self.assertEqual(self.log().count(f"tracing cannot {step}"), 2, self.log())  # once in each program

    def test_the_trace_passes_through_the_outbox(self) -> None:
        database = os.environ["DATABASE_URL"]
        table = f"outbox_{secrets.token_hex(4)}"
        outbox = ["--database", database, "--table", table]
        self.exits(self.start("outbox", "init", *outbox, program=BINARY), 0)
        address, url = self.serve()
        tasks = Tasks(Fanfold(url), outbox_table=table)
        seen = []
        note = tasks.task(queue="q", name="note")(lambda: seen.append(current_trace()))
        self.work(tasks)
        with TRACER.start_as_current_span("request"), psycopg.connect(database) as connection:
            note.enqueue_tx(connection)
            expected = current_trace()
        self.start("outbox", "relay", *outbox, "--brokers", address, program=BINARY)
        self.assertEqual(self.soon(lambda: seen), [expected])


class Sentry(Working):
    def test_each_counted_failure_is_reported_once(self) -> None:
        events: list[Any] = []

        class Memory(Transport):
            def capture_envelope(self, envelope: Envelope) -> None:
                events.extend(filter(None, [envelope.get_event()]))

        guide = (Path(__file__).parents[3] / "docs/guides/workers.md").read_text()
        [program] = re.findall(r"```py\n(import sentry_sdk.*?)sentry_sdk.init", guide, re.DOTALL)
        names: dict[str, Any] = {}
        exec(program, names)  # noqa: S102
        sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Memory)
        sentry_sdk.set_tag("service", "shop")
        tasks = Tasks(self.client, on_failure=names["report"], queues={"slow": {"max_running_time": 1}})

        errors = [Snooze(0.01), RetryAfter(0.01), KeyError("tray"), KeyError("tray")]

        @tasks.task(queue="q", max_attempts=3, backoff=0.01)
        def flaky() -> None:
            raise errors.pop(0)

        @tasks.task(queue="q")
        async def hopeless() -> None:
            sentry_sdk.set_user({"id": "ada"})
            raise Reject("no such customer")

        @tasks.task(queue="slow", max_attempts=1)
        def slow() -> None:
            current_job().stopped.wait(LIMIT)

        with self.assertLogs("fanfold", logging.ERROR) as logs:
            for task in (flaky, hopeless, slow):
                task.enqueue()
            self.work(tasks)
            self.broker.dead_letters("q", 2)
            self.soon(lambda: len(events) >= 4 and len(logs.output) >= 4)
        reported = [(event["tags"]["task"], event["exception"]["values"][-1]["type"]) for event in events]
        expected = [("flaky", "KeyError"), ("flaky", "KeyError"), ("hopeless", "Reject"), ("slow", "FanfoldError")]
        self.assertEqual(sorted(reported), expected)
        self.assertEqual([event["tags"]["task"] for event in events if event.get("user")], ["hopeless"])
        self.assertEqual({event["tags"]["service"] for event in events}, {"shop"})
        self.assertEqual(sorted(re.findall(r"of task '(\w+)'", "".join(logs.output))), [task for task, _ in expected])
