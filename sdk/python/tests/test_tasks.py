"""Tasks without a broker. interop/libraries/tasks has the tests with a real one."""

from __future__ import annotations

import asyncio
import enum
import json
import pickle
import random
import unittest
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from http import HTTPStatus
from typing import Annotated, Any, Literal, NewType, TypedDict
from uuid import UUID

from fakes import OK, FakeNodes, problem
from pydantic import BaseModel, SecretStr

from fanfold import BatchError, Fanfold, FanfoldError, InvalidArguments, Job, NotATask, Tasks, UnknownTask, current_job
from fanfold._arguments import Arguments, Mismatch
from fanfold.testing import as_current_job, make_job, record_tasks, run_tasks, run_tasks_async


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Tree:
    planted: date
    children: list[Tree] = field(default_factory=list)


@dataclass
class Oak(Tree):
    acorns: int = 0


class Price(TypedDict):
    amount: Decimal


class Account(BaseModel):
    opened: date
    password: SecretStr | None = None


class Markup(str):
    """Like Django's SafeString."""

    def __str__(self):
        return self


DAY = date(2027, 1, 31)
NOON = datetime(2027, 1, 31, 12, tzinfo=timezone.utc)
# An annotation, a value, and its JSON.
ACCEPTED = [
    (str, "é", "é"),
    (int, 2**64 + 1, 2**64 + 1),
    (float | int, 2**64 + 1, 2**64 + 1),
    (float, 1.5, 1.5),
    (bytes, b"\xff\0", "/wA="),
    (datetime, NOON, "2027-01-31T12:00:00+00:00"),
    (UUID, UUID(int=0), "00000000-0000-0000-0000-000000000000"),
    (Colour, Colour.RED, "red"),
    (Literal["a", 1], 1, 1),
    (list[int] | None, None, None),
    (date | int, DAY, "2027-01-31"),
    (tuple[int, date], (1, DAY), [1, "2027-01-31"]),
    (tuple[int, ...], (1, 2), [1, 2]),
    (set[Colour], {Colour.RED}, ["red"]),
    (dict[str, Price], {"a": {"amount": Decimal("1.10")}}, {"a": {"amount": "1.10"}}),
    (Tree, Tree(DAY, [Tree(DAY)]), {"planted": "2027-01-31", "children": [{"planted": "2027-01-31", "children": []}]}),
    (Account, Account(opened=DAY), {"opened": "2027-01-31", "password": None}),
    (Annotated[NewType("Due", date), "note"], DAY, "2027-01-31"),
    (Any, {"a": [1, None]}, {"a": [1, None]}),
]
REFUSED = [
    (str, 1, "x: expected str, got int"),
    (str, None, "got NoneType"),
    (int, True, "got bool"),
    (float, float("nan"), "NaN"),
    (date, NOON, "got datetime"),
    (datetime, datetime(2027, 1, 31), "time zone"),
    (Literal[1], True, "one of"),
    (str | UUID, UUID(int=0), "another type"),
    (Sequence[str], "abc", "got str"),
    (tuple[int, int], (1,), "expected 2 items"),
    (list[Price], [{}], 'x: 0: missing field "amount"'),
    (dict, {1: 2}, "key: expected str"),
    (Tree, Oak(DAY), "got Oak"),
    (Account, Account(opened=DAY, password="a"), "would arrive changed"),
    (Any, [DAY], "not a JSON type"),
    (Any, (1, 2), "not a JSON type"),
]


def function_of(hint):
    def function(x): ...

    function.__annotations__ = {"x": hint}
    return function


def decoded(hint, value):
    return Arguments(function_of(hint)).decode(json.dumps({"x": value}).encode())["x"]


def send(to: str, subject: str = "Welcome"):
    return to, subject


class ArgumentTests(unittest.TestCase):
    def test_values_arrive_with_their_declared_types(self):
        for hint, value, encoded in ACCEPTED:
            with self.subTest(hint):
                self.assertEqual(Arguments(function_of(hint)).encode((value,), {})[0], {"x": encoded})
                self.assertEqual(repr(decoded(hint, encoded)), repr(value))

    def test_subclasses_of_json_scalars_need_no_annotation(self):
        encoded, _ = Arguments(function_of(Any)).encode(([Markup("<b>"), HTTPStatus.OK],), {})
        self.assertEqual([(type(value), value) for value in encoded["x"]], [(str, "<b>"), (int, 200)])

    def test_other_values_are_refused(self):
        for hint, value, text in REFUSED:
            with self.subTest(hint), self.assertRaisesRegex(Mismatch, text):
                Arguments(function_of(hint)).encode((value,), {})

    def test_the_json_of_go_and_typescript(self):
        self.assertEqual(decoded(datetime, "2027-01-31T12:00:00.123456789Z"), NOON.replace(microsecond=123456))
        self.assertEqual(decoded(datetime, "2027-01-31T13:00:00.5+01:00"), NOON.replace(microsecond=500000))
        self.assertEqual([decoded(hint, None) for hint in (list[int], dict[str, int], bytes)], [[], {}, b""])
        self.assertIs(type(decoded(float, 1)), float)

    def test_a_changed_signature(self):
        self.assertEqual(Arguments(send).decode(b'{"to":"a"}'), {"to": "a"})
        self.assertEqual(Arguments(lambda **others: None).decode(b'{"cc":1}'), {"cc": 1})
        for value, text in {b'{"to":"a","cc":1}': 'unknown argument "cc"', b"": "missing", b"[]": "object"}.items():
            with self.assertRaisesRegex(Mismatch, text):
                Arguments(send).decode(value)

    def test_fuzzed_values_raise_only_mismatch(self):
        rng = random.Random(1)
        corpus = [json.dumps({"x": encoded}).encode() for _, _, encoded in ACCEPTED]
        corpus += [b"[" * 100_000, b'{"x":1e999}', b'{"x":' + b"9" * 400 + b"}"]
        for hint, _, _ in ACCEPTED:
            arguments = Arguments(function_of(hint))
            for seed in corpus * 20:
                value = bytearray(seed)
                for _ in range(rng.randrange(3)):
                    value[rng.randrange(len(value))] = rng.choice(b'09-.:"Ze[]{},\xff')
                with suppress(Mismatch):
                    arguments.decode(bytes(value))


class TaskTests(FakeNodes):
    def define(self, respond=lambda _: problem(400, "invalid")):
        self.tasks = Tasks(self.fake(respond))
        return self.tasks.task(queue="q")(send)

    def test_mistakes_are_raised_without_a_request(self):
        task = self.define()
        tasks = self.tasks
        define = tasks.task(queue="q", name="other")
        for kind, text, mistake in [
            (InvalidArguments, 'task "send": to: expected str, got int', lambda: task.enqueue(1)),
            (InvalidArguments, "given twice", lambda: task.enqueue("a", to="b")),
            (InvalidArguments, "at most 2", lambda: task.enqueue("a", "b", "c")),
            (TypeError, 'did you mean "delay"', lambda: task.using(dely=1)),
            (TypeError, "prepare", lambda: tasks.enqueue_batch([task("a")])),
            (TypeError, '"delay"', lambda: tasks.declare_schedule("s", task.using(delay=1).prepare("a"), every=1)),
            (ValueError, "already defined", lambda: tasks.task(queue="other")(send)),
            (ValueError, "not valid", lambda: tasks.task(queue="q")(lambda: None)),
            (TypeError, "cannot be sent", lambda: define(function_of(timedelta))),
            (TypeError, "cannot be sent", lambda: define(function_of(dict[int, int]))),
            (TypeError, "by name", lambda: define(lambda *args: None)),
            (TypeError, "yield", lambda: define(lambda: (yield))),
            (TypeError, "another program", lambda: tasks.remote(queue="r", name="r")(send)("a")),
            (ValueError, 'no task uses queue "r"', lambda: tasks.work(["r"])),
            (TypeError, "never recreates", lambda: Tasks(tasks._client, queues={"q": {"start": "end"}})),
            (NameError, "at run time", lambda: define(function_of("Missing")).enqueue(1)),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text):
                mistake()
        self.assertEqual(self.calls, [])

    def test_an_application_is_tested_without_a_broker(self):
        task = self.define()
        self.assertEqual(task("a"), ("a", "Welcome"))
        with record_tasks(self.tasks) as calls, ThreadPoolExecutor() as pool:
            pool.submit(task.enqueue, "a").result()
            task.enqueue_tx(None, "b")
            asyncio.run(task.enqueue_async("c"))
            [last] = self.tasks.enqueue_batch([task.using(delay=5).using(key="k").prepare("d")])
            self.assertRaises(InvalidArguments, task.enqueue, 1)
        self.assertEqual(calls[:3], [task.prepare(to=to) for to in "abc"])
        self.assertEqual((calls[3].options, last.name, self.calls), ({"delay": 5, "key": "k"}, "q:0:3", []))
        self.assertRaisesRegex(FanfoldError, "invalid", task.enqueue, "a")
        with as_current_job(make_job(None, attempt=3)):
            self.assertEqual(current_job().attempt, 3)
        self.assertRaises(RuntimeError, current_job)

    def test_a_batch_reports_each_result_in_order(self):
        def respond(call):
            if call["action"] != "batch":
                return {"existed": True}
            names = [json.loads(message["value"])["to"] for message in call["messages"]]
            return {"results": [{"job": name} if name else {"error": problem(413, "too_large")} for name in names]}

        task = self.define(respond)
        other = self.tasks.remote(queue="r", name="other")(send)
        with self.assertRaises(BatchError) as raised:
            self.tasks.enqueue_batch([task.prepare("a"), other.prepare(""), task.prepare("c"), other.prepare("d")])
        self.assertEqual([getattr(result, "name", None) for result in raised.exception.results], ["a", None, "c", "d"])

    def test_an_uncertain_creation_on_0_6_is_checked_instead_of_repeated(self):
        def creations():
            return [call for call in self.calls if "max_deliveries" in call and "if_exists" not in call]

        def respond(call):
            if "if_exists" in call:
                return problem(400, "invalid", detail='json: unknown field "if_exists"')
            if "dry_run" in call:
                return {"existed": bool(creations())}
            return OK if call["action"] == "batch" else problem(503, "unavailable")

        task = self.define(respond)
        task.enqueue("a")
        self.assertEqual(len(creations()), 1)
        self.calls.clear()
        task.enqueue("b")
        self.assertEqual([call["action"] for call in self.calls], ["batch"])

    def test_an_outage_before_the_publish_is_not_uncertain(self):
        self.fake(lambda _: problem(503, "unavailable"))
        with Fanfold(self.urls, timeout=0.1) as client, self.assertRaises(FanfoldError) as raised:
            Tasks(client).task(queue="q")(send).enqueue("a")
        self.assertEqual(raised.exception.code, "unavailable")

    def test_errors_can_cross_a_process_pool(self):
        for error in (UnknownTask("a"), InvalidArguments("a", "b"), NotATask()):
            self.assertEqual(str(pickle.loads(pickle.dumps(error))), str(error))


class RunTasksTest(unittest.TestCase):
    def setUp(self) -> None:
        self.seen: list[object] = []

        def note(job: Job[bytes], call_next: Callable[[], object]) -> object:
            self.seen.append(job.headers["fanfold.task"])
            return call_next()

        self.tasks = Tasks(Fanfold("http://127.0.0.1:1"), middleware=[note])

        @self.tasks.task(queue="q")
        async def inner(numbers: tuple[int, ...]) -> None:
            self.seen.append(1 // len(numbers) and numbers)

        @self.tasks.task(queue="q")
        def outer(numbers: list[int]) -> None:
            inner.using(delay=3600).enqueue(tuple(numbers))

        self.outer = outer

    def test_jobs_and_those_that_they_enqueue_run_through_the_middleware(self) -> None:
        with run_tasks(self.tasks):
            self.outer.enqueue([7])
            self.assertEqual(self.seen, [])

        async def in_async_test() -> None:
            async with run_tasks_async(self.tasks):
                await self.outer.enqueue_async([8])

        asyncio.run(in_async_test())
        self.assertEqual(self.seen, ["outer", "inner", (7,), "outer", "inner", (8,)])

    def test_a_failure_reaches_the_test(self) -> None:
        with self.assertRaises(ZeroDivisionError), run_tasks(self.tasks):
            self.outer.enqueue([])

    def test_in_eager_mode_each_enqueue_runs_its_task(self) -> None:
        self.tasks.eager = True
        self.outer.enqueue([7])
        self.assertEqual(self.seen, ["outer", "inner", (7,)])
        self.assertRaises(ZeroDivisionError, self.outer.enqueue_tx, None, [])

        @self.tasks.task(queue="q")
        async def tomorrow(day: date) -> date:
            return date.fromordinal(day.toordinal() + 1)

        async def in_async_code() -> list[date]:
            handles = [tomorrow.enqueue(DAY), await tomorrow.enqueue_async(DAY)]
            return [await handle.result_async() for handle in handles]

        self.assertEqual(asyncio.run(in_async_code()), [date(2027, 2, 1)] * 2)
        self.assertEqual(tomorrow.from_ref(tomorrow.enqueue(DAY).ref).result(), date(2027, 2, 1))
        with record_tasks(self.tasks) as calls:
            self.outer.enqueue([])
        self.assertEqual(len(calls), 1)

    def test_an_eager_task_cannot_enqueue_itself_for_ever(self) -> None:
        self.tasks.eager = True

        @self.tasks.task(queue="q")
        def poll() -> None:
            poll.using(delay=60).enqueue()

        self.assertRaisesRegex(RuntimeError, "always enqueue itself", poll.enqueue)

    def test_eager_mode_reports_what_it_cannot_run(self) -> None:
        tasks = Tasks(Fanfold("http://127.0.0.1:1"), eager=True)
        remote = tasks.remote(queue="q")(send)
        with self.assertLogs("fanfold") as logs:
            self.assertRaisesRegex(FanfoldError, "without a result", remote.enqueue("ada").result)
            self.assertEqual(tasks.declare_schedule("daily", remote.prepare("ada"), every=86400).state, "held")
        self.assertEqual(len(logs.output), 2)
        self.assertRaisesRegex(TypeError, "True or False", Tasks, Fanfold(), eager="0")

    def test_celerys_names_lead_to_the_equivalent(self) -> None:
        self.assertRaisesRegex(AttributeError, "enqueue", getattr, self.outer, "delay")
        self.assertRaisesRegex(TypeError, "max_attempts", self.tasks.task, queue="q", max_retries=3)
        self.assertRaisesRegex(TypeError, "write delay", self.outer.using, countdown=3)
