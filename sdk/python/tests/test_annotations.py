"""Tasks whose annotations name types that are imported only for type checkers."""

import json
import sys
import types
import unittest
from contextvars import copy_context
from datetime import date

from fanfold import Fanfold, Tasks
from fanfold.testing import make_job, record_tasks

APPLICATION = """
import functools
import xml
from dataclasses import dataclass, field
from datetime import date
from typing import TYPE_CHECKING, ClassVar, TypedDict
from pydantic import BaseModel

if TYPE_CHECKING:
    import xml.absent
    from logging import Logger

@dataclass
class Dated:
    date: "date" = None

@dataclass
class Order(Dated):
    @dataclass
    class Line:
        due: date

    log: ClassVar[Logger]
    cached: Logger | None = field(init=False, default=None)
    lines: list[Line] = field(default_factory=list)
    parent: Order | None = None

@dataclass
class Record:
    log: Logger

class Entry(TypedDict):
    log: Logger

class Model(BaseModel):
    log: Logger

def decorated(function):
    return functools.wraps(function)(lambda **arguments: function(**arguments))

def plain(day: date) -> Logger: return repr(day)
def generic(day: date) -> list[Logger] | None: return repr(day)
def submodule(day: date) -> xml.absent.Node: return repr(day)
def in_class(day: date) -> Record: return repr(day)
def in_model(day: date) -> Model: return repr(day)
@decorated
def wrapped(day: date) -> Logger: return repr(day)

def copy(order: Order) -> Order: return order

def takes_it(day: date, x: Logger): ...
def takes_list(day: date, x: list[Logger]): ...
def takes_dataclass(day: date, x: Record): ...
def takes_typed_dict(day: date, x: Entry): ...
def takes_model(day: date, x: Model): ...

class LaterModel(BaseModel):
    later: Later

def takes_later(x: Later, y: LaterModel) -> Later: return y.later
"""
LATER = """
@dataclass
class Later:
    day: date
"""
DAY = date(2027, 1, 31)


class PostponedAnnotations(unittest.TestCase):
    header = "from __future__ import annotations"

    def setUp(self) -> None:
        self.app = types.ModuleType("application")
        sys.modules["application"] = self.app
        self.addCleanup(sys.modules.pop, "application")
        self.execute(APPLICATION)
        self.client = Fanfold("http://127.0.0.1:1")  # record_tasks prevents all requests
        self.addCleanup(self.client.close)

    def execute(self, source: str) -> None:
        exec(self.header + source, vars(self.app))

    def round_trip(self, tasks: Tasks, name: str, *args: object) -> tuple[object, object]:
        """Enqueues a call, and runs it as a worker does. Returns its value, and the value that `result` decodes."""
        task = tasks._tasks[name]
        with record_tasks(tasks) as calls:
            task.enqueue(*args)
        job = make_job(b"")
        job.value = json.dumps(calls[0].arguments).encode()
        job.headers = {"fanfold.task": name}
        value = copy_context().run(tasks._application(None).handler, job)
        return value, task._returns().decode(json.loads(json.dumps(task._returns().encode(value))))

    def define(self, name: str) -> Tasks:
        tasks = Tasks(self.client)
        tasks.task(queue="q")(getattr(self.app, name))
        return tasks

    def test_an_undefined_return_type_leaves_the_arguments_converted(self) -> None:
        for name in ("plain", "generic", "submodule", "in_class", "in_model", "wrapped"):
            with self.subTest(name):
                self.assertEqual(self.round_trip(self.define(name), name, DAY), (repr(DAY), repr(DAY)))

    def test_attributes_that_are_not_sent_may_have_undefined_types(self) -> None:
        order = self.app.Order(DAY, [self.app.Order.Line(DAY)], self.app.Order(DAY))
        self.assertEqual(self.round_trip(self.define("copy"), "copy", order), (order, order))

    def test_an_undefined_argument_type_is_reported_by_the_producer_and_the_worker(self) -> None:
        for name in ("takes_it", "takes_list", "takes_dataclass", "takes_typed_dict", "takes_model"):
            tasks = self.define(name)
            text = f'task "{name}": argument "x": .*\'Logger\' is not defined; .* at run time'
            with self.subTest(name):
                self.assertRaisesRegex(NameError, text, tasks._tasks[name].prepare, DAY, None)
                self.assertRaisesRegex(NameError, text, tasks._application, None)

    def test_a_type_may_be_defined_after_its_task(self) -> None:
        tasks = self.define("takes_later")
        self.execute(LATER)
        later = self.app.Later(DAY)
        self.assertEqual(self.round_trip(tasks, "takes_later", later, self.app.LaterModel(later=later)), (later, later))

    def test_a_module_may_get_its_type_after_the_task(self) -> None:
        self.execute('\nclass Dotted(BaseModel):\n    day: "model.Day"')
        self.execute("\ndef f(x: xml.Day, y: Dotted) -> date: return y.day")
        tasks = self.define("f")
        vars(self.app).update(xml=types.SimpleNamespace(Day=date), model=types.SimpleNamespace(Day=date))
        self.assertEqual(self.round_trip(tasks, "f", DAY, self.app.Dotted(day=DAY)), (DAY, DAY))

    @unittest.skipIf(sys.version_info < (3, 12), "older versions have no type parameters")
    def test_a_field_may_name_a_type_parameter_of_its_class(self) -> None:
        self.execute("\nfrom typing import Annotated\n@dataclass\nclass Id[T]:\n    n: Annotated[int, T]")
        self.execute("\ndef f(x: Id) -> int: return x.n")
        self.assertEqual(self.round_trip(self.define("f"), "f", self.app.Id(7)), (7, 7))


@unittest.skipIf(sys.version_info < (3, 14), "older versions evaluate annotations at once")
class LazyAnnotations(PostponedAnnotations):
    header = ""
