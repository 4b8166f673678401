"""DjangoTasks in a project of Django 5.2, with the PostgreSQL in DATABASE_URL."""

import os
from textwrap import dedent

import psycopg
from rig import Rig

SETTINGS = """
import os
from psycopg.conninfo import conninfo_to_dict
database = {name.upper(): value for name, value in conninfo_to_dict(os.environ["DATABASE_URL"]).items()}
DATABASES = {"default": {
    **database, "NAME": database["DBNAME"], "ENGINE": "django.db.backends.postgresql",
    "CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True,
}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "accounts", "probes"]
"""

PROBES = """
from django.core.cache import caches
from django.db import connection, transaction
from events import note
from mysite.jobs import tasks

def in_transaction(job, call_next):
    with transaction.atomic():
        return call_next()

tasks._middleware = [in_transaction]  # the guide's module has created the object

@tasks.task(queue="probes", max_attempts=1)
def probe() -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        caches["default"].uses = getattr(caches["default"], "uses", 0) + 1
        note("probe", session=cursor.fetchone()[0], cache_uses=caches["default"].uses)
"""

TESTS = """
    from django.contrib.auth.models import User
    from django.test import TestCase
    from fanfold.testing import run_tasks, run_tasks_async
    from accounts.tasks import welcome
    from mysite.jobs import tasks

    @tasks.task(queue="accounts")
    async def rename(user_id: int) -> None:
        user = await User.objects.aget(id=user_id)
        user.username = "renamed"
        await user.asave()

    class Tasks(TestCase):
        def test_in_plain_test(self):
            user = User.objects.create(username="ada")
            with run_tasks(tasks), self.captureOnCommitCallbacks(execute=True):
                rename.using(queue="probes").enqueue(user.id)  # nothing has imported that queue's task
            self.assertEqual(User.objects.get().username, "renamed")

        async def test_in_async_test(self):
            user = await User.objects.acreate(username="bob")
            async with run_tasks_async(tasks):
                await rename.enqueue_async(user.id)
                await welcome.enqueue_async(user.id)
"""


class Project(Rig):
    def django(self, *arguments: str) -> None:
        self.exits(self.start("-m", "django", *arguments), 0)

    def setUp(self) -> None:
        super().setUp()
        os.environ["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
        self.write_guide("django.md")
        self.write("mysite/settings.py", SETTINGS)
        self.write("accounts/__init__.py")
        self.write("probes/__init__.py")
        self.write("probes/tasks.py", PROBES)

    def test_run_tasks_shares_the_transaction_of_a_test(self) -> None:
        self.write("accounts/tests.py", dedent(TESTS))
        self.django("test", "accounts", "--no-input")
        self.assertIn("welcome, renamed", self.log())

    def test_the_worker_finds_the_tasks_and_survives_a_lost_connection(self) -> None:
        self.django("migrate")
        self.django(
            "shell", "-c", "from accounts.tasks import *; welcome.enqueue(User.objects.create(username='ada').id)"
        )
        worker = self.start("-u", "-m", "fanfold", "worker", "mysite.jobs:tasks")
        self.await_log("welcome, ada")

        self.client.publish("probes", {}, headers={"fanfold.task": "probe"})
        self.broker.await_success("probes")
        with psycopg.connect(os.environ["DATABASE_URL"]) as connection:
            connection.execute("SELECT pg_terminate_backend(%s, 10000)", [self.events("probe")[0]["session"]])
        self.client.publish("probes", {}, headers={"fanfold.task": "probe"})
        self.broker.await_success("probes")
        self.assertEqual([event["cache_uses"] for event in self.events("probe", 2)], [1, 2])
        self.stop(worker)
