"""fanfold.django in a real project, with the PostgreSQL in DATABASE_URL."""

import os
import secrets
from datetime import datetime

import psycopg
from rig import BINARY, Rig

DATABASE = os.environ["DATABASE_URL"]

MANAGE = """
import os, sys
from django.core.management import execute_from_command_line
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
execute_from_command_line(sys.argv)
"""

SETTINGS = """
import os
from psycopg.conninfo import conninfo_to_dict
database = {name.upper(): value for name, value in conninfo_to_dict(os.environ["DATABASE_URL"]).items()}
DATABASES = {"default": {
    **database, "NAME": database["DBNAME"], "ENGINE": "django.db.backends.postgresql",
    "CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True,
}}
INSTALLED_APPS = ["fanfold.django", "shop"]
OPTIONS = {
    "CLIENT": {"urls": os.environ["QUEUE_URL"]},
    "QUEUE_SETTINGS": {"default": {"max_deliveries": 2, "backoff": 0.01, "partitions": 1}},
}
TASKS = {"default": {"BACKEND": "fanfold.django.Backend", "QUEUES": ["default", "slow"], "OPTIONS": OPTIONS}}
"""

TASKS = """
import asyncio, functools, os, sys, threading, time
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.dispatch import receiver
from django.tasks import signals, task
from events import note, wait_for
from fanfold import Reject, current_job

@receiver([signals.task_enqueued, signals.task_started, signals.task_finished])
def record(sender, task_result, **_):
    result = task_result
    value = result.return_value if result.status == "SUCCESSFUL" else None
    errors = [error.exception_class.__name__ for error in result.errors]
    assert sender.__name__ == "Backend" and bool(errors) == bool(sys.exception())
    note("signal", id=result.id, state=[result.status, result.attempts, value, *errors])
    if result.status == "SUCCESSFUL":
        raise RuntimeError("a broken receiver")

@task(takes_context=True)
def echo(context, text):
    used = context.task_result.task
    note("echo", text=text, id=context.task_result.id, at=time.time(),
         priority=used.priority, queue=used.queue_name, run_after=str(used.run_after))
    return object()

@task(takes_context=True)
def flaky(context, failures):
    if context.attempt <= failures:
        raise ValueError("not yet")
    return (1, 2)

@task(takes_context=True)
async def flaky_async(context, failures):
    assert current_job().attempt == context.attempt
    return flaky.func(context, failures)

@task
def reject():
    raise Reject("no")

@task
async def wait():
    await asyncio.Event().wait()

@task
def query(leak=False):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        note("query", session=cursor.fetchone()[0], atomic=connection.in_atomic_block)
    if leak:
        transaction.atomic().__enter__()
    wait_for("gate")

@task
async def query_async():
    await sync_to_async(query.func)()

@task
@lambda function: functools.wraps(function)(lambda: function())
async def wrapped():
    assert threading.current_thread() is threading.main_thread()  # where all async tasks share one loop
    return "ran"

@receiver(signals.task_finished)
def crash_in_receiver(task_result, **_):
    if task_result.task.name == "succeed_before_crash":
        os._exit(1)

@task
def succeed_before_crash():
    note("succeeded")
    return 7

@task
def generator():
    yield

def undecorated():
    note("forbidden")
"""

# Python 3.14 evaluates these annotations only when something reads them.
TYPED_TASKS = """
from typing import TYPE_CHECKING
from django.tasks import task
if TYPE_CHECKING:
    from collections.abc import Sequence
    from django.tasks import TaskContext

@task
def reverse(ids: Sequence[int]) -> Sequence[int]:
    return ids[::-1]

@task(takes_context=True)
async def reverse_async(context: TaskContext, ids: Sequence[int]) -> Sequence[int]:
    return ids[::-1]
"""

PRELUDE = """
import asyncio, datetime, unittest
from django.tasks import default_task_backend, task_backends
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
import fanfold
from django.utils import timezone
from shop.tasks import *
raises = unittest.TestCase().assertRaisesRegex
"""


class Project(Rig):
    def setUp(self):
        super().setUp()
        self.write("manage.py", MANAGE)
        self.write("settings.py", SETTINGS)
        self.write("shop/__init__.py")
        self.write("shop/tasks.py", TASKS)

    def shell(self, *lines):
        self.exits(self.start("manage.py", "shell", "-c", PRELUDE + "\n".join(lines)), 0)

    def worker(self, flags=""):
        return self.start("-u", "manage.py", "fanfold_worker", *flags.split())

    def sql(self, statement, *values):
        with psycopg.connect(DATABASE) as connection:
            return connection.execute(statement, values).fetchall()


class Running(Project):
    def test_priorities_queues_and_deferred_tasks(self):
        self.shell("for n in (-100, 0, 100, -1): echo.using(priority=n).enqueue(n)")
        worker = self.worker()
        self.assertEqual([event["priority"] for event in self.events("echo", 4)], [100, 0, -1, -100])
        self.shell(
            "later = timezone.now() + datetime.timedelta(seconds=2)",
            "asyncio.run(echo.using(queue_name='slow', run_after=later).aenqueue(text=('a', 1)))",
        )
        deferred = self.events("echo", 5)[4]
        self.assertEqual((deferred["queue"], deferred["text"]), ("slow", ["a", 1]))
        self.assertGreater(deferred["at"], datetime.fromisoformat(deferred["run_after"]).timestamp() - 0.1)
        self.assertEqual(self.configs("slow")["share.delivery.count.limit"], "17")
        self.broker.await_success("default")  # despite the broken receiver, and a return value that is not JSON
        self.stop(worker)

    def test_signals_follow_the_attempts(self):
        self.shell("[one.enqueue(n) for one in (flaky, flaky_async) for n in (1, 2)]", "reject.enqueue()")
        self.worker()
        states = {}
        for event in self.events("signal", 23):
            states.setdefault(event["id"], []).append(event["state"])
        started = [["READY", 0, None], ["RUNNING", 1, None]]
        retried = [*started, ["READY", 1, None, "ValueError"], ["RUNNING", 2, None]]
        endings = [[*retried, ["SUCCESSFUL", 2, [1, 2]]], [*retried, ["FAILED", 2, None, "ValueError"]]]
        self.assertEqual(list(states.values()), [*endings, *endings, [*started, ["FAILED", 1, None, "Reject"]]])

    def test_a_task_succeeds_only_if_its_body_has_run(self):
        self.shell("wrapped.enqueue()", "generator.enqueue()")
        self.worker()
        states = [event["state"] for event in self.events("signal", 8)]
        self.assertIn(["SUCCESSFUL", 1, "ran"], states)
        self.assertIn(["FAILED", 2, None, "TypeError"], states)

    def test_a_task_that_has_returned_counts_despite_a_crash(self):
        self.shell("succeed_before_crash.enqueue()")
        self.worker()
        self.assertEqual(self.client.wait("default:0:0", timeout=60).result.value, 7)
        self.assertEqual(len(self.events("succeeded")), 1)

    def test_only_the_last_attempt_of_an_existing_queue_is_reported_as_failed(self):
        self.client.declare("default", max_deliveries=3, backoff=0.01, priorities=True)
        self.shell("flaky.enqueue(3)")
        self.worker()
        self.assertEqual([event["state"][0] for event in self.events("signal", 7)[2::2]], ["READY", "READY", "FAILED"])

    def test_a_task_has_its_own_retries_and_reports_its_failures(self):
        self.write("shop/hooks.py", "from events import note\ndef report(job, error): note('failure', text=str(error))")
        own = {
            "TASK_SETTINGS": {"shop.tasks.flaky": {"max_attempts": 2, "backoff": 0.01}},
            "ON_FAILURE": "shop.hooks.report",
        }
        self.write("settings.py", SETTINGS + f"OPTIONS.update({own!r})")
        self.shell("flaky.using(queue_name='slow').enqueue(9)")
        self.worker()
        self.broker.dead_letters("slow", 1)
        self.assertEqual([event["state"][0] for event in self.events("signal", 5)[2::2]], ["READY", "FAILED"])
        self.assertEqual([event["text"] for event in self.events("failure", 2)], ["not yet"] * 2)

    def test_an_async_task_survives_a_kill_and_can_be_cancelled(self):
        self.client.declare("default", visibility=3, priorities=True)
        self.shell("wait.enqueue()")
        killed = self.worker()
        self.events("signal", 2)
        killed.kill()
        worker = self.worker()
        self.client.cancel(self.events("signal", 3)[0]["id"].rpartition(":")[0], running=True)
        self.assertEqual(self.events("signal", 4)[3]["state"], ["FAILED", 1, None, "CancelledError"])
        self.stop(worker)

    def test_the_programs_of_the_guide(self):
        self.write_guide("django.md")
        self.exits(self.start("manage.py", "shell", "-c", "import shop.sign_up as s; s.sign_up('ada@example.com')"), 0)
        worker = self.worker("--processes 2 --concurrency 4")
        self.await_log("sending Welcome to ada@example.com")
        self.assertEqual(self.client.depth("emails").delayed, 1)
        self.shell(
            "import time; from shop.exports import count_orders, progress",
            "result = count_orders.enqueue('2027-01')",
            "while progress(result.id) != '42 orders': time.sleep(0.05)",
        )
        self.stop(worker)


class Results(Project):
    def test_get_result_and_refresh(self):
        self.client.declare("default", keep_results=3600, max_deliveries=2, backoff=0.01, priorities=True)
        self.worker("--concurrency 2")
        self.shell("""
client = default_task_backend.client
def name_of(result):
    return result.id.rpartition(":")[0]
def ended(result):
    client.wait(name_of(result))
    result.refresh()
    return result

good = ended(flaky_async.enqueue(1))
assert (good.status, good.return_value, good.attempts) == ("SUCCESSFUL", [1, 2], 2), good
assert good.started_at <= good.finished_at and asyncio.run(flaky_async.aget_result(good.id)) == good
for result, errors in [(flaky.enqueue(2), [ValueError] * 2), (reject.enqueue(), [Reject])]:
    assert ended(result).status == "FAILED" and result.finished_at, result
    assert [error.exception_class for error in result.errors] == errors, result
unstored = ended(echo.enqueue("a"))
assert unstored.status == "SUCCESSFUL"
raises(fanfold.ValueNotStored, "Unsupported type", lambda: unstored.return_value)

later = wait.using(run_after=timezone.now() + datetime.timedelta(hours=1)).enqueue()
assert wait.get_result(later.id) == later
running = wait.enqueue()
while running.status == "READY":
    running.refresh()
assert (running.status, running.attempts) == ("RUNNING", 1), running
client.cancel(name_of(later))
raises(TaskResultDoesNotExist, "without a result", ended, later)
assert ended(flaky.using(queue_name="slow").enqueue(0)).status == "SUCCESSFUL"  # the backend has created that queue
client.declare("slow", keep_results=0)
raises(TaskResultDoesNotExist, "without a result", ended, flaky.using(queue_name="slow").enqueue(0))
for wrong in ("", 7, "other:0:0", "default:0:99:a", "default:99:0:a", name_of(good), name_of(good) + ":a"):
    raises(TaskResultDoesNotExist, ".", default_task_backend.get_result, wrong)
""")

    def test_types_may_be_imported_only_for_type_checkers(self):
        self.client.declare("default", keep_results=3600, max_deliveries=1, priorities=True)
        self.write("shop/typed.py", TYPED_TASKS)
        self.worker()
        self.shell("""
from shop.typed import reverse, reverse_async
for one in (reverse, reverse_async):
    raises(TypeError, "invalid arguments.*ids", one.enqueue)
    result = one.enqueue([1, 2])
    default_task_backend.client.wait(result.id.rpartition(":")[0])
    result.refresh()
    assert result.return_value == [2, 1], result
""")


class Refusing(Project):
    def test_only_tasks_of_installed_apps_run(self):
        for module in ("shopping.py", "shop/__main__.py"):
            self.write(module, "from events import note; note('forbidden')")
        self.write("shop/broken.py", "import missing_package")
        unknown = [
            "shopping.x",
            "shop.__main__.x",
            "shop.tasks.undecorated",
            "shop.gone.x",
            "shop.tasks.echo.func",
            "x",
        ]
        self.client.declare("default", max_deliveries=1)
        for path in [*unknown, "shop.broken.x"]:
            self.client.publish("default", {"args": [], "kwargs": {}}, headers={"fanfold.task": path})
        self.client.publish("default", {"text": "a"}, headers={"fanfold.task": "shop.tasks.echo"})
        self.shell("echo.enqueue('after')")
        self.worker()
        self.events("echo")
        reasons = [letter.reason.split(":")[0] for letter in self.broker.dead_letters("default", 8)]
        self.assertCountEqual(reasons, ["UnknownTask"] * 6 + ["ModuleNotFoundError", "InvalidArguments"])
        self.assertEqual(self.events("forbidden", 0), [])

    def test_mistakes_are_reported_at_once(self):
        self.write("outside.py", "from django.tasks import task\n@task\ndef stray(): ...")
        self.shell(
            "import outside",
            "raises(InvalidTask, 'installed app', outside.stray.enqueue)",
            "raises(TypeError, 'invalid arguments', lambda: echo.enqueue(misspelled=1))",
            "raises(TypeError, 'Unsupported type', echo.enqueue, timezone.now())",
            "assert task_backends.create_connection('default').client is default_task_backend.client",
        )
        self.assertEqual(self.queues(), set())
        self.exits(self.worker("--queue typo"), 1, 'queue "typo" is not in')
        self.exits(self.worker("--backend typo"), 1, "must be")
        self.write("shop/tasks.py", "import missing_package")
        self.exits(self.worker(), 1, "missing_package")
        self.write("settings.py", SETTINGS + "OPTIONS['OUTBOX_TABEL'] = 'a'")
        self.exits(self.start("manage.py", "check"), 1, 'did you mean "OUTBOX_TABLE"')


class Database(Project):
    def test_concurrent_jobs_share_no_connection(self):
        self.shell("for one in [query] * 2 + [query_async] * 4: one.enqueue()")
        self.worker("--processes 2 --concurrency 3")
        sessions = {event["session"] for event in self.events("query", 6)}
        self.assertEqual(len(sessions), 6)
        self.write("gate")
        self.broker.await_success("default")
        # Only the threads of plain tasks keep their connections.
        self.soon(lambda: len(self.sql("SELECT FROM pg_stat_activity WHERE pid = ANY(%s)", list(sessions))) == 2)

    def test_a_job_inherits_no_transaction_or_broken_connection(self):
        self.client.declare("default", max_deliveries=1, partitions=1, priorities=True)
        self.write("gate")
        self.shell("query.enqueue(leak=True)", "query.enqueue()")
        self.worker()
        second = self.events("query", 2)[1]
        self.assertFalse(second["atomic"])
        self.assertEqual(self.sql("SELECT pg_terminate_backend(%s)", second["session"]), [(True,)])
        self.shell("query.enqueue()")
        self.broker.await_success("default")

    def test_the_outbox_follows_the_transaction_and_needs_no_broker(self):
        table = f"django.outbox_{secrets.token_hex(4)}"
        outbox = ["--database", DATABASE, "--table", table]
        self.exits(self.start("outbox", "init", *outbox, program=BINARY), 0)
        self.write("settings.py", SETTINGS + f"OPTIONS['OUTBOX_TABLE'] = {table!r}")
        self.shell(
            "default_task_backend.client.close()",
            "with transaction.atomic(): echo.enqueue('rolled back'); transaction.set_rollback(True)",
            "with transaction.atomic(): echo.enqueue('committed')",
            "raises(NotImplementedError, 'OUTBOX_TABLE', asyncio.run(echo.aenqueue('autocommit')).refresh)",
        )
        self.assertEqual(self.sql(f"SELECT count(*) FROM {table}"), [(2,)])
        ids = [event["id"] for event in self.events("signal", 3)]
        address, self.broker.url = self.serve()
        self.start("outbox", "relay", *outbox, "--brokers", address, program=BINARY)
        self.worker()
        ran = {event["text"]: event["id"] for event in self.events("echo", 2)}
        self.assertEqual(ran, {"committed": ids[1], "autocommit": ids[2]})
