"""Tasks against a real broker, with workers in this process."""

import asyncio
import logging
import os
import secrets
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from unittest import mock

import psycopg
from fanfold import (
    AsyncFanfold,
    Fanfold,
    FanfoldError,
    RetryAfter,
    Tasks,
    UnknownTask,
    current_job,
)
from pydantic import BaseModel
from rig import BINARY, LIMIT, Rig

ATTEMPTS = "share.delivery.count.limit"
DAY = date(2027, 1, 31)
logging.getLogger("fanfold").addHandler(logging.NullHandler())


class InProcess(Rig):
    def setUp(self):
        super().setUp()
        self.ran = []

    def application(self, client=None, **options):
        tasks = Tasks(client or self.client, **options)

        @tasks.task(queue="q")
        def bill(due: date):
            self.ran.append((due, current_job().key))

        return tasks, bill

    def work(self, tasks):
        """Starts a worker, and returns the function that stops it."""
        stop = threading.Event()
        done = ThreadPoolExecutor().submit(tasks.work, stop=stop)

        def finish():
            stop.set()
            done.result(LIMIT)

        self.addCleanup(finish)
        return finish


class Running(InProcess):
    def test_every_way_to_enqueue(self):
        tasks, bill = self.application(Fanfold(self.broker.url, encode=repr), queues={"q": {"dedup_window": 600}})
        once = bill.using(id="1", key="once")
        self.assertEqual([once.enqueue(DAY).duplicate for _ in range(2)], [False, True])
        asyncio.run(bill.using(key="async").enqueue_async(DAY))
        tasks.enqueue_batch(bill.using(key="batch").prepare(DAY) for _ in range(150))
        asyncio.run(tasks.declare_schedule_async("s", bill.using(key="tick").prepare(DAY), cron="0 0 29 2 *"))
        self.client.run_schedule("s")
        self.work(tasks)
        self.broker.await_success("q")
        self.assertCountEqual(self.ran, [(DAY, key) for key in ["once", "async", "tick"] + ["batch"] * 150])
        self.assertEqual(self.client.job(bill.using(delay=3600).enqueue(DAY).name).state, "delayed")

    def test_async_tasks_run_on_the_callers_loop(self):
        async def main(middleware):
            tasks = Tasks(AsyncFanfold(self.broker.url), middleware=middleware)
            seen = asyncio.Queue()

            async def fetch():
                seen.put_nowait((asyncio.get_running_loop(), current_job().name))

            jobs = await tasks.enqueue_batch_async(tasks.task(queue=q, name=q)(fetch).prepare() for q in "ab")
            worker = asyncio.create_task(tasks.work_async())
            ran = {await asyncio.wait_for(seen.get(), LIMIT) for _ in jobs}
            self.assertEqual(ran, {(asyncio.get_running_loop(), job.name) for job in jobs})
            worker.cancel()
            await asyncio.wait([worker])

        asyncio.run(main([]))
        asyncio.run(main([lambda job, call_next: self.ran.append(call_next())]))
        self.assertEqual(len(self.ran), 2)

    def test_jobs_survive_an_old_worker(self):
        self.client.declare("q", max_deliveries=-1, backoff=0.2, max_backoff=0.2)
        new = Tasks(self.client)
        added = new.task(queue="q", name="refund")(lambda: self.ran.append("refund"))
        changed = new.task(queue="q", name="bill")(lambda due, cc: self.ran.append(cc))
        jobs = {"UnknownTask": added.enqueue(), "InvalidArguments": changed.enqueue("2027-01-31", "cc")}
        stop_old = self.work(self.application()[0])
        for kind, job in jobs.items():
            self.assertEqual(self.soon(lambda job=job: self.errors_of(job.name))[0], kind)
        stop_old()
        self.work(new)
        self.broker.await_done("q")
        self.assertCountEqual(self.ran, ["refund", "cc"])

    def errors_of(self, name):
        history = self.client.job(name).history
        return history and [attempt.error.type for attempt in history.attempts if attempt.error]

    def test_a_dead_letter_keeps_its_task(self):
        self.client.declare("q", max_deliveries=1)
        old = Tasks(self.client)
        old.task(queue="q", name="other")(lambda: None)
        job = old.remote(queue="q", name="bill")(lambda due: None).enqueue("2027-01-31")
        self.client.publish("q", b"\xff")
        stop_old = self.work(old)
        reasons = sorted(letter.reason.split(":")[0] for letter in self.broker.dead_letters("q", 2))
        self.assertEqual(reasons, ["NotATask", "UnknownTask"])
        stop_old()
        self.client.retry(job.name)
        self.work(self.application()[0])
        self.soon(lambda: self.ran == [(DAY, None)])


class Queues(InProcess):
    def test_racing_programs_create_a_queue_with_long_retries(self):
        with ThreadPoolExecutor(5) as pool:
            list(pool.map(lambda _: self.application()[1].enqueue(DAY), range(5)))
        configs = self.configs("q")
        self.assertEqual((configs[ATTEMPTS], configs["fanfold.retry.backoff.ms"]), ("17", "10000"))
        self.assertEqual(self.client.depth("q").ready, 5)

    def test_an_existing_queue_is_kept_and_its_short_retries_are_reported(self):
        self.client.declare("q")
        before = self.configs("q")
        with self.assertLogs("fanfold") as logs:
            self.work(self.application(queues={"q": {"priorities": True}})[0])
            self.soon(lambda: "for only 15 seconds" in str(logs.output))
        self.assertEqual(self.configs("q"), before)

    def test_a_queue_that_is_created_meanwhile_keeps_its_settings(self):
        transport = self.client._session.transport
        call = transport.call
        before = {}

        async def interfere(method, path, *args, **options):
            if method == "PUT":
                await call("PUT", "/v1/queues/q", '{"max_deliveries":3,"max_backoff":"2s"}')
                before.update(self.configs("q"))
            return await call(method, path, *args, **options)

        settings = {"priorities": True, "max_running_time": 60, "dedup_window": 60, "rate": "5/1s"}
        with mock.patch.object(transport, "call", interfere):
            self.application(queues={"q": settings})[1].enqueue(DAY)
        self.assertEqual(self.configs("q"), before)

    def test_a_deleted_queue_is_not_recreated(self):
        self.application()[1].enqueue(DAY)
        self.http("DELETE", "queues/q")
        tasks, bill = self.application()
        self.assertRaisesRegex(FanfoldError, "was deleted.*--from end", bill.enqueue, DAY)
        self.assertRaisesRegex(FanfoldError, "was deleted.*--from end", tasks.work)
        self.assertNotIn("q", self.queues())
        self.client.declare("q", start="end")
        bill.enqueue(DAY)

    def test_the_producer_and_worker_roles_are_enough(self):
        password = secrets.token_hex()
        self.write("password", password)
        address, url = self.serve("--secure", "--admin-password-file", "password")
        login = ["--brokers", address, "--tls-ca", "data/security/ca.crt", "--user", "admin"]
        for role in ("producer", "worker"):
            for command in (f"user create {role}", f"acl add {role} --{role} q"):
                argv = [BINARY, *command.split(), *login, "--password-file", "password"]
                env = {"FANFOLD_PROFILE": "none"}
                subprocess.run(
                    argv, cwd=self.dir, env=env, input=password.encode(), stdout=subprocess.DEVNULL, check=True
                )
        _, bill = self.application(Fanfold(url, user="producer", password=password))
        tasks, _ = self.application(Fanfold(url, user="worker", password=password))
        for use in (lambda: bill.enqueue(DAY), tasks.work):
            with self.assertRaises(FanfoldError) as raised:
                use()
            self.assertEqual(raised.exception.code, "not_found")
        Fanfold(url, user="admin", password=password).declare("q")
        self.application(Fanfold(url, user="producer", password=password))[1].enqueue(DAY)
        self.work(self.application(Fanfold(url, user="worker", password=password))[0])
        self.soon(lambda: self.ran)


class Outbox(InProcess):
    def test_only_committed_tasks_run(self):
        database = os.environ["DATABASE_URL"]
        address, url = self.serve()
        table = f"tasks.outbox_{secrets.token_hex(4)}"  # an outbox stays bound to its first broker
        outbox = ["--database", database, "--table", table]
        self.exits(self.start("outbox", "init", *outbox, program=BINARY), 0)
        self.client.close()  # any request would now fail
        _, bill = self.application(outbox_table=table)
        with psycopg.connect(database) as connection:
            bill.using(key="rolled back").enqueue_tx(connection, DAY)
            connection.rollback()
            bill.using(key="plain").enqueue_tx(connection, DAY)

        async def enqueue():
            async with await psycopg.AsyncConnection.connect(database) as connection:
                await bill.using(key="async").enqueue_tx_async(connection, DAY)

        asyncio.run(enqueue())
        self.start("outbox", "relay", *outbox, "--brokers", address, program=BINARY)
        self.work(self.application(Fanfold(url), queues={"q": {"partitions": 1}})[0])
        self.soon(lambda: len(self.ran) >= 2)
        self.assertCountEqual(self.ran, [(DAY, "plain"), (DAY, "async")])


class Address(BaseModel):
    city: str | None = None
    street: str | None = None


class Change(BaseModel):
    email: str | None = None
    name: str | None = None
    addresses: list[Address] = []


class OwnSettings(InProcess):
    def test_a_task_has_its_own_attempts_and_backoff(self):
        tasks = Tasks(self.client)

        def fail():
            self.ran.append(current_job().headers["fanfold.task"])
            raise KeyError("tray")

        tasks.task(queue="q", name="once", max_attempts=1)(fail).enqueue()
        tasks.task(queue="q", name="thrice", max_attempts=3, backoff=0.01)(fail).enqueue()
        patient = tasks.task(queue="q", name="patient", backoff=3600)(fail).enqueue()
        with self.assertLogs("fanfold", logging.WARNING) as logs:
            self.work(tasks)
            self.broker.dead_letters("q", 2)
            self.soon(lambda: self.client.job(patient.name).state == "delayed")
        self.assertEqual(sorted(self.ran), ["once", "patient", "thrice", "thrice", "thrice"])
        self.assertEqual([record.levelname for record in logs.records], ["ERROR"] * 5)

    def test_an_older_worker_does_not_use_up_the_only_attempt_but_a_timeout_does(self):
        def like_older_worker(job, call_next):
            if job.attempt == 1:
                raise UnknownTask("once")
            return call_next()

        tasks = Tasks(
            self.client, middleware=[like_older_worker], queues={"q": {"backoff": 0.01, "max_running_time": 1}}
        )

        @tasks.task(queue="q", max_attempts=1)
        def once():
            self.ran.append(current_job().attempt)
            current_job().stopped.wait(LIMIT)

        once.enqueue()
        self.work(tasks)
        self.assertIn("crashed or timed out", self.broker.dead_letters("q", 1)[0].reason)
        self.assertEqual(self.ran, [2])

    def test_without_auto_retry_only_retry_after_retries(self):
        failures = []
        tasks = Tasks(
            self.client,
            queues={"q": {"backoff": 0.01, "max_running_time": 1}},
            on_failure=lambda job, error: failures.append((job.arguments, type(error).__name__)),
        )

        @tasks.task(queue="q", auto_retry=False)
        def send(due: date):
            raise RetryAfter(0) if current_job().attempt < 3 else KeyError("no such address")

        @tasks.task(queue="q", auto_retry=False)
        def slow():
            self.ran.append(current_job().attempt)
            current_job().stopped.wait(LIMIT)

        send.enqueue(DAY)
        self.work(tasks)
        self.assertIn("no such address", self.broker.dead_letters("q", 1)[0].reason)
        self.assertEqual(failures, [({"due": DAY}, kind) for kind in ("RetryAfter", "RetryAfter", "KeyError")])
        slow.enqueue()
        self.assertIn("auto_retry is off", "".join(letter.reason for letter in self.broker.dead_letters("q", 2)))
        self.assertEqual(self.ran, [1])

    def test_retry_after_is_an_error_only_at_the_last_attempt(self):
        tasks = Tasks(self.client, queues={"two": {"max_deliveries": 2}, "three": {"max_deliveries": 3}})

        def later():
            raise RetryAfter(0.01)

        for queue, own in [("two", {}), ("three", {}), ("many", {"max_attempts": 2})]:
            tasks.task(queue=queue, name=queue, **own)(later).enqueue()
        with self.assertLogs("fanfold", logging.WARNING) as logs:
            self.work(tasks)
            self.soon(lambda: sum("has failed" in line for line in logs.output) == 7)
        for task, attempts in [("two", 2), ("three", 3), ("many", 2)]:
            levels = [line.partition(":")[0] for line in logs.output if f"of task '{task}'" in line]
            self.assertEqual(levels, ["WARNING"] * (attempts - 1) + ["ERROR"])

    def test_a_call_chooses_its_queue(self):
        tasks, bill = self.application(extra_queues=["bulk"])
        self.assertRaisesRegex(ValueError, "extra_queues", bill.using(queue="blk").enqueue, DAY)
        self.assertEqual(bill.using(queue="bulk").using(key="k").enqueue(DAY).queue, "bulk")
        self.work(tasks)
        self.broker.await_success("bulk")
        self.assertEqual(self.ran, [(DAY, "k")])

    def test_unset_fields_stay_unset(self):
        tasks = Tasks(self.client)

        @tasks.task(queue="q")
        def update(change: Change):
            self.ran.append(change.model_dump(exclude_unset=True))

        update.enqueue(Change(name=None, addresses=[Address(city="Oslo")]))
        self.work(tasks)
        self.broker.await_success("q")
        self.assertEqual(self.ran, [{"name": None, "addresses": [{"city": "Oslo"}]}])


class Guide(Rig):
    def test_the_programs_of_the_guide(self):
        self.write_guide("tasks.md")
        for program in (
            "sign_up.py",
            "newsletter.py",
            "thumbnails.py",
            "shop/reports.py",
            "test_jobs.py",
            "test_running.py",
            "test_eager.py",
        ):
            self.exits(self.start(program), 0)
        self.assertIn("sending Reminder", self.log())
        worker = self.start("-u", "-m", "fanfold", "worker", "shop.jobs:tasks")
        self.await_log("sending Welcome to ada@example.com")
        self.await_log("sending News to", 2)
        self.stop(worker)

    def test_the_programs_for_those_who_leave_celery(self):
        self.write_guide("celery-and-bullmq.md")
        self.exits(self.start("enqueue.py"), 0)
        worker = self.start("-u", "-m", "fanfold", "worker", "shop.jobs:tasks")
        self.client.run_schedule("report")
        self.await_log("sending to ada@example.com")
        self.await_log("sending to team@example.com")
        self.assertEqual(self.client.depth("bulk").delayed, 1)
        self.stop(worker)
