"""Results and the fan-in recipe against a real broker."""

import asyncio
import os
import re
import threading
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import psycopg
from fanfold import Fanfold, FanfoldError, NoResult, Tasks, ValueNotStored
from rig import BINARY, LIMIT, Rig

DATABASE = os.environ["DATABASE_URL"]

# The recipe's worker, with jobs that repeat, run twice at once, die, and crash before the last commit.
FAULTY = """
import os, threading, billing
from billing import mark_done, send_summary, tasks
from fanfold import Reject, RetryAfter, current_job

def faulty_mark_done(batch, item):
    if item == 7 and not os.path.exists("fixed"):
        raise Reject("no address")
    if item % 10 == 1:
        threading.Thread(target=mark_done, args=(batch, item)).start()
    mark_done(batch, item)
    if item % 10 == 2 and current_job().attempt == 1:
        raise RetryAfter(0)

def enqueue_and_crash(*args, enqueue=send_summary.enqueue_tx):
    enqueue(*args)
    if not os.path.exists("crashed"):
        open("crashed", "w").close()
        os._exit(1)

billing.mark_done = faulty_mark_done
send_summary.enqueue_tx = enqueue_and_crash
"""


@dataclass
class Report:
    day: date
    rows: int


class Results(Rig):
    def setUp(self):
        super().setUp()
        self.tasks = Tasks(self.client, queues={"q": {"keep_results": 3600, "partitions": 1, "dedup_window": 3600}})

    def work(self):
        stop = threading.Event()
        worker = threading.Thread(target=self.tasks.work, kwargs={"stop": stop, "concurrency": 32})
        worker.start()
        self.addCleanup(worker.join)
        self.addCleanup(stop.set)

    def test_a_thousand_waits_get_their_own_typed_results(self):
        @self.tasks.task(queue="q")
        async def report(rows: int) -> Report:
            return Report(date(2027, 1, 31), rows)

        async def gather():
            handles = await self.tasks.enqueue_batch_async(map(report.prepare, range(1000)))
            self.work()
            return await asyncio.gather(*(report.from_ref(handle.ref).result_async(LIMIT) for handle in handles))

        self.assertEqual(asyncio.run(gather()), [Report(date(2027, 1, 31), rows) for rows in range(1000)])

    def test_the_broker_stores_values_at_the_limits(self):
        deepest = []
        for _ in range(99):
            deepest = [deepest]
        largest = "<é&" * 65535 + "ab"
        values = [deepest, 2**80, 0, False, "", None, *[largest] * 20, [deepest], largest + "c"]
        pick = self.tasks.task(queue="q", name="pick")(lambda index: values[index])
        handles = self.tasks.enqueue_batch(map(pick.prepare, range(len(values))))
        self.work()
        self.assertTrue([handle.result(LIMIT) for handle in handles[:-2]] == values[:-2])
        self.assertRaisesRegex(ValueNotStored, "nesting", handles[-2].result, LIMIT)
        self.assertRaisesRegex(ValueNotStored, "262145 bytes", handles[-1].result, LIMIT)

    def test_a_handle_gets_only_its_own_job(self):
        echo = self.tasks.task(queue="q", name="echo")(lambda text: text)
        old = echo.enqueue("old")
        self.http("DELETE", "queues/q?topics=true")
        self.client.declare("q", keep_results=3600, partitions=1, dedup_window=3600)
        new = echo.using(id="a").enqueue("new")
        self.work()
        self.assertEqual((new.name, new.result(LIMIT)), (old.name, "new"))
        self.assertEqual(echo.using(id="a").enqueue("duplicate").result(LIMIT), "new")
        with self.assertRaises(FanfoldError) as raised:
            old.result(LIMIT)
        self.assertEqual(raised.exception.code, "not_found")

    def test_a_job_that_started_before_the_setting_has_no_result(self):
        @self.tasks.task(queue="q")
        def turn_on() -> int:
            self.client.declare("q", keep_results=3600)
            return 1

        self.client.declare("q")
        self.work()
        self.assertRaises(NoResult, turn_on.enqueue().result, LIMIT)


class FanIn(Rig):
    def test_the_summary_follows_the_last_job_once(self):
        address, self.broker.url = self.serve()
        client = Fanfold(self.broker.url)
        self.addCleanup(client.close)
        client.declare("billing", visibility=5, dedup_window=3600)
        db = psycopg.connect(DATABASE, autocommit=True)
        self.addCleanup(db.close)
        guide = (Path(__file__).parents[3] / "docs/guides/fan-in.md").read_text()
        db.execute(re.search(r"```sql(.*?)```", guide, re.DOTALL)[1])
        self.write_guide("fan-in.md")
        self.write("faulty.py", FAULTY)
        outbox = ["--database", DATABASE, "--table", "fanfold.outbox"]
        self.exits(self.start("outbox", "init", *outbox, program=BINARY), 0)
        self.start("outbox", "relay", *outbox, "--brokers", address, program=BINARY)
        worker = self.start("-u", "-m", "fanfold", "worker", "faulty:tasks", "--concurrency", "8")
        begin = re.search(r"python -c '(.*)'", guide)[1]
        self.exits(self.start("-c", f"{begin}; billing.start('nobody', set())"), 0)
        self.exits(self.start("-c", begin), 1, "UniqueViolation")

        def is_idle():
            unsent = db.execute("SELECT 1 FROM fanfold.outbox").fetchall()
            depth = client.depth("billing")
            return not (unsent or depth.ready or depth.locked or depth.delayed)

        for count in range(100, 1001, 100):  # each step gets the full time limit
            self.await_log("invoice for", count)
        self.soon(lambda: db.execute("SELECT item FROM open_items").fetchall() == [(7,)] and is_idle())
        self.assertEqual(re.findall(r"all invoices of (\S+)", self.log()), ["nobody"])
        self.write("fixed")
        client.retry(self.soon(lambda: self.http("GET", "queues/billing/messages?state=dead")["messages"])[0]["job"])
        self.await_log("all invoices of 2027-01")
        self.soon(is_idle)
        self.stop(worker)
        self.assertTrue((self.dir / "crashed").exists())
        self.assertEqual(re.findall(r"all invoices of (\S+)", self.log()), ["nobody", "2027-01"])
