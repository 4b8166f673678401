"""Results and waits against fake nodes."""

import asyncio
import json
import pickle
import threading
from dataclasses import asdict
from datetime import date
from unittest import mock

from fakes import LIMIT, Broker, FakeNodes, job, problem, soon, taken

from fanfold import AsyncFanfold, FanfoldError, JobDead, NoResult, Published, Tasks, ValueNotStored, WaitTimeout
from fanfold.testing import make_job, record_tasks

OPEN = {"job": "q:0:0", "state": "locked", "deliveries": 1}


def succeeded(**result):
    return {**OPEN, "state": "finished", "ending": "succeeded", "result": {"finished_at": 1, **result}}


def keeping(*messages):
    return {**taken(*messages), "keep_results": True}


def results_of(broker):
    calls = [call for call in broker.calls if "results" in call]
    return dict(
        pair for call in calls for pair in zip(call.get("ack") or call["receipts"], call["results"], strict=True)
    )


def due() -> date:
    return date(2027, 1, 31)


class Storing(FakeNodes):
    def test_bad_values_fail_no_job_and_large_ones_are_split(self):
        cycle = []
        cycle.append(cycle)
        bad = [float("nan"), cycle, object(), "\ud800", json.loads("[" * 101 + "]" * 101), "é" * 131072]
        good = ['\\"[' * 200, [[]] * 200, 0, *["é" * 131071] * 8]
        values = bad + good

        def handle(jobs):
            for one in jobs:
                one.set_result(values[int(one.name)])

        broker = Broker(self, keeping(*(job(str(n)) for n in range(len(values)))))
        broker.work(handle, "subscribe_batch")
        soon(lambda: len(results_of(broker)) == len(values))
        results = [results_of(broker)[str(n)] for n in range(len(values))]
        self.assertEqual([set(one) for one in results[: len(bad)]], [{"duration_ms", "value_error"}] * len(bad))
        self.assertEqual([one["value"] for one in results[len(bad) :]], good)
        self.assertLess(max(int(call["headers"]["Content-Length"]) for call in broker.calls), 1 << 20)

    def test_without_the_setting_nothing_is_sent_and_one_warning_is_logged(self):
        broker = Broker(self, taken(job("plain:0:0")), taken(job("plain:0:1")))
        with self.assertLogs("fanfold") as logs:
            broker.work(lambda one: one.set_result(object()))
            soon(lambda: len(set(broker.acked())) == 2)
        self.assertEqual(sum("keeps no results" in line for line in logs.output), 1)
        self.assertEqual(results_of(broker), {})
        self.assertEqual({call["headers"]["Fanfold-Results"] for call in broker.calls}, {"explicit"})

    def test_a_proxy_that_refuses_a_value_does_not_repeat_the_job(self):
        broker = Broker(self, keeping(job("big")), respond=lambda call: "xxx" in str(call) and {"status": 413})
        broker.work(lambda one: one.set_result("xxx"))
        soon(lambda: "proxy" in results_of(broker).get("big", {}).get("value_error", ""))

    def test_a_firewall_that_refuses_one_value_blocks_no_ack(self):
        def firewall(call):
            return "script" in str(call.get("results")) and {"status": 403}

        broker = Broker(self, keeping(job("script"), job("good")), respond=firewall)
        broker.work(lambda jobs: [one.set_result(one.name) for one in jobs] and None, "subscribe_batch")
        soon(lambda: any(call["receipts"] == ["good"] for call in broker.of("ack")))
        self.assertIn("403", results_of(broker)["script"]["value_error"])
        self.assertEqual(results_of(broker)["good"]["value"], "good")

    @mock.patch("fanfold._leases.VALUE_REFUSALS", 1)
    def test_a_proxy_that_refuses_everything_costs_no_value(self):
        def outage(_):
            return not broker.takes and len(broker.of("ack")) < 5 and {"status": 404}

        broker = Broker(self, keeping(job("a")), respond=outage)
        broker.work(lambda one: one.set_result(7))
        soon(lambda: len(broker.of("ack")) >= 5)
        self.assertEqual(results_of(broker)["a"]["value"], 7)

    def test_a_result_in_a_pickled_job_is_reported(self):
        with self.assertLogs("fanfold") as logs:
            pickle.loads(pickle.dumps(make_job(1))).set_result(7)
        self.assertIn("a copy of job", str(logs.output))

    def test_a_repeated_ack_has_the_result(self):
        def refuse(call):
            if "first" in call.get("ack", call.get("receipts", ())):
                return problem(409, "lease_ended")

        broker = Broker(self, keeping(job("first", job="a")), respond=refuse)
        with self.assertLogs("fanfold") as logs:
            broker.work(lambda one: one.set_result(7))
            soon(lambda: any("is refused" in line for line in logs.output))
        broker.calls.clear()
        broker.takes.append(keeping(job("second", job="a")))
        soon(lambda: broker.given_back() and broker.acked())
        self.assertEqual(results_of(broker)["first"]["value"], 7)


class Waiting(FakeNodes):
    def handle(self, *nodes):
        return Tasks(self.fake(*nodes)).task(queue="q")(due).from_ref("q:0:0:abc")

    def test_each_ending_has_its_error(self):
        for response, kind, text in [
            ({**OPEN, "ending": "dead", "last_failure": "no paper"}, JobDead, "no paper"),
            ({**OPEN, "ending": "no_result", "notes": ["expired"]}, NoResult, "expired"),
            (succeeded(value_error="too large"), ValueNotStored, "too large"),
            ({**OPEN, "state": "finished"}, WaitTimeout, "finished"),
            (problem(503, "unavailable"), WaitTimeout, "unavailable"),
            (succeeded(value=7), FanfoldError, "return type"),
            (succeeded(task="other"), FanfoldError, "not a job of task"),
            (problem(400, "invalid", detail='there is no parameter "wait" here'), FanfoldError, "Fanfold 0.7"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text) as raised:
                self.handle(lambda _, response=response: response).result(0)
            self.assertEqual(str(pickle.loads(pickle.dumps(raised.exception))), str(raised.exception))

    def test_a_wait_moves_on_until_the_job_has_ended(self):
        last = mock.Mock(side_effect=[OPEN, *[succeeded(value="2027-01-31")] * 9])
        handle = self.handle(lambda _: problem(503, "unavailable"), lambda _: problem(429, "throttled"), last)
        self.assertEqual(handle.result(LIMIT), due())
        self.assertIn("q:0:0?identity=abc&wait=", last.call_args[0][0]["path"])

    def test_an_absent_value_is_not_an_empty_list(self):
        def rows() -> list[int]:
            return [1]

        client = self.fake(lambda call: succeeded(value=None) if "q:0:0" in call["path"] else succeeded())
        task = Tasks(client).task(queue="q", name="rows")(rows)
        self.assertEqual(task.from_ref("q:0:0").result(), [])
        self.assertRaisesRegex(FanfoldError, "returned no value", task.from_ref("q:0:1").result)

    def test_a_lookup_is_repeated_at_a_single_address(self):
        node = mock.Mock(side_effect=[{"status": 502}, *[succeeded(value="2027-01-31")] * 9])
        self.assertEqual(self.handle(node).result(0), due())

    @mock.patch("fanfold._waits.MAX_REQUESTS", 1)
    def test_the_time_in_the_queue_for_a_slot_does_not_count(self):
        now = 0

        async def slow_lookup(*_):
            nonlocal now
            await asyncio.sleep(0.005)
            now += 0.005
            return succeeded()

        async def run():
            async with AsyncFanfold(self.urls) as client:
                return await asyncio.gather(*(client.wait("q:0:0", timeout=0) for _ in range(50)))

        self.fake(lambda _: OPEN)
        clock = mock.patch.multiple("fanfold._waits", LAST_LOOKUP=0.05, monotonic=lambda: now)
        with clock, mock.patch("fanfold._waits.Waits._ask", slow_lookup):
            self.assertEqual({one.ending for one in asyncio.run(run())}, {"succeeded"})

    def test_a_handler_that_waits_for_its_own_queue_gets_one_warning(self):
        broker = Broker(self, taken(job("a")), respond=lambda call: "path" in call and succeeded())
        with self.assertLogs("fanfold") as logs:
            broker.work(lambda _: [broker.queue.wait(name) for name in ("other:0:0", "q:0:0", "q:0:1")])
            soon(broker.acked)
        [warning] = [line for line in logs.output if "own queue" in line]
        self.assertIn("handler of q ", warning)

    def test_a_ref_is_checked_before_a_job_is_changed(self):
        client = self.fake(lambda call: problem(404, "not_found") if "identity=old" in str(call) else OPEN)
        self.assertRaisesRegex(FanfoldError, "not_found", client.retry, "q:0:0:old")
        client.cancel("q:0:0:abc")
        self.assertEqual([call["action"] for call in self.calls], ["cancel"])

    def test_published_is_built_and_compared_without_a_ref(self):
        client = self.fake(lambda _: {"results": [{"job": "q:0:0", "identity": "abc"}]})
        self.assertEqual(client.publish("q", 1), Published("q:0:0", False))

    def silent_node(self):
        release = threading.Event()
        self.addCleanup(release.set)
        return mock.Mock(side_effect=lambda _: release.wait() and OPEN)

    @mock.patch("fanfold._waits.LAST_LOOKUP", 0.1)
    def test_a_silent_node_does_not_defeat_the_timeout(self):
        self.assertRaisesRegex(WaitTimeout, "not responded", self.handle(self.silent_node()).result, 0)

    @mock.patch.multiple("fanfold._waits", MAX_LONG_POLLS=2, MAX_REQUESTS=3, CALL_LATE=LIMIT)
    def test_waits_are_bounded_and_end_with_a_cancel_or_a_close(self):
        node = self.silent_node()
        self.fake(node)

        async def run():
            client = AsyncFanfold(self.urls)
            waits = asyncio.gather(*(client.wait("q:0:0") for _ in range(50)))
            await asyncio.to_thread(soon, lambda: len(node.call_args_list) >= 3)
            short = sorted("wait=0ms" in call[0][0]["path"] for call in node.call_args_list)
            self.assertEqual(short, [False, False, True])
            waits.cancel()
            await asyncio.gather(waits, return_exceptions=True)
            last = asyncio.create_task(client.wait("q:0:1"))
            await asyncio.to_thread(soon, lambda: "q:0:1" in str(node.call_args_list))
            await client.close()
            with self.assertRaisesRegex(FanfoldError, "client is closed"):
                await asyncio.wait_for(last, LIMIT)

        asyncio.run(run())

    def many_waits(self, check):
        """Waits for 20 jobs without long polls. They end after three checks or 60 lookups. Returns the lookups."""
        lookups = []

        def node(call):
            if "action" in call:
                return check(call["jobs"] if len(self.calls) >= 3 else [])
            lookups.append(call["path"].partition("?")[0].rpartition("/")[2].replace("%3A", ":"))
            return {**(succeeded() if len(self.calls) >= 3 or len(lookups) > 60 else OPEN), "job": lookups[-1]}

        async def run():
            async with AsyncFanfold(self.urls) as client:
                return await asyncio.gather(*(client.wait(f"q:0:{n}", timeout=LIMIT) for n in range(20)))

        self.fake(node)
        with mock.patch("fanfold._waits.MAX_LONG_POLLS", 0):
            self.assertEqual({one.ending for one in asyncio.run(run())}, {"succeeded"})
        return lookups

    def test_waits_without_a_connection_share_their_checks(self):
        self.assertLessEqual(len(self.many_waits(lambda ended: {"jobs": ended})), 40)

    def test_waits_look_their_jobs_up_if_the_broker_cannot_check_many(self):
        self.assertGreater(len(self.many_waits(lambda _: problem(404, "not_found"))), 60)
        self.assertEqual(len(self.calls), 1)

    def test_handles_that_cannot_wait_say_why(self):
        tasks = Tasks(self.fake(lambda _: OPEN))
        task = tasks.task(queue="q")(due)
        with record_tasks(tasks):
            recorded = task.enqueue()
        self.assertRaisesRegex(RuntimeError, "recorded task", task.from_ref(recorded.ref).result)
        with mock.patch("fanfold._tasks.publish_tx"):
            self.assertRaisesRegex(RuntimeError, "outbox", task.enqueue_tx(None).result)
        self.assertRaisesRegex(RuntimeError, "from_ref", pickle.loads(pickle.dumps(task.from_ref("q:0:0"))).result)
        self.assertRaisesRegex(FanfoldError, "not the ref", task.from_ref, "secrets:0:0:abc")
        self.assertIn("q:0:0", json.dumps(asdict(recorded)))
