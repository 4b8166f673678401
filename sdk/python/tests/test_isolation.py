"""The limit on the pause for marked jobs."""

import threading
import time
from unittest.mock import patch

from fakes import LIMIT, Broker, FakeNodes, job, marked, problem, soon, taken

SHORT_MS = 500


@patch("fanfold._local_worker.START_WITHIN", LIMIT)
class PauseTest(FakeNodes):
    def setUp(self):
        self.events = []
        self.release = threading.Event()

    def work(self, broker, **options):
        """Runs jobs whose names begin with "long" until the test releases them."""

        def handle(delivery):
            self.events.append(f"run {delivery.name}")
            if delivery.name.startswith("long"):
                self.release.wait(LIMIT)
                self.events.append(f"stopped {bool(delivery.stopped)}")

        broker.work(handle, **options)
        self.addCleanup(self.release.set)

    def test_other_jobs_start_once_the_broker_has_confirmed_the_withdrawal(self):
        outages = [problem(503, "unavailable")] * 2

        def respond(call):
            if call.get("not_alone") and outages:
                return outages.pop()
            if call.get("not_alone"):
                self.events.append("withdrawn")
            return None

        first = taken(marked("long", isolation_wait_ms=SHORT_MS, visibility_ms=1500))
        broker = Broker(self, first, taken(job("child")), respond=respond)
        with self.assertLogs("fanfold") as logs:
            self.work(broker, concurrency=2)
            soon(lambda: broker.acked() and any("has reached its limit" in line for line in logs.output))
        self.assertEqual(list(dict.fromkeys(self.events)), ["run long", "withdrawn", "run child"])
        self.assertEqual(broker.of("take")[1]["max"], "1")
        self.assertFalse(any("alone" in call for call in broker.of("extend") if "not_alone" in call))

    def test_a_broker_that_refuses_the_withdrawal_does_not_end_the_lease(self):
        for refusal in (problem(400, "invalid"), problem(409, "conflict")):
            with self.subTest(refusal["code"]):
                self.setUp()
                first = taken(marked("long", isolation_wait_ms=SHORT_MS, visibility_ms=900))
                broker = Broker(self, first, taken(job("b")), respond=lambda call, r=refusal: "not_alone" in call and r)
                self.work(broker, concurrency=2)
                soon(lambda broker=broker: broker.acked() and "not_alone" not in broker.of("extend")[-1])
                self.release.set()
                broker.close()
                self.assertEqual((broker.acked(), self.events[-1]), (["b", "long"], "stopped False"))

    def test_other_jobs_start_once_the_broker_has_confirmed_the_result(self):
        def respond(call):
            if call["action"] == "ack":
                time.sleep(0.2)  # the next job must not overtake this
                self.events.append("confirmed")

        broker = Broker(self, taken(marked("a")), taken(job("b")), respond=respond)
        self.work(broker)
        soon(lambda: "run b" in self.events)
        self.assertEqual(self.events[:2], ["run a", "confirmed"])

    @patch("fanfold._worker.CONFIRM_WITHIN", 0.1)
    def test_the_pause_ends_if_the_broker_does_not_confirm_the_start(self):
        def respond(call):
            return "a" in call.get("receipts", ()) and "b" not in broker.acked() and problem(503, "unavailable")

        broker = Broker(self, taken(marked("a")), taken(job("b")), respond=respond)
        self.work(broker)
        soon(broker.acked)
        self.assertEqual((self.events, set(broker.given_back())), (["run b"], {"a"}))

    @patch("fanfold._leases.FAILOVER", 0)
    def test_the_pause_ends_when_the_lease_is_lost_or_in_doubt(self):
        for error in (problem(409, "lease_ended"), problem(503, "unavailable")):
            with self.subTest(error["code"]):
                self.setUp()

                def respond(call, error=error):
                    return call["action"] == "extend" and not call.get("alone") and error

                broker = Broker(self, taken(marked("long", visibility_ms=3000)), taken(job("b")), respond=respond)
                self.work(broker, concurrency=2)
                soon(broker.acked)
                self.assertEqual(self.events, ["run long", "run b"])

    def test_marked_jobs_share_one_pause_in_one_take_or_in_several(self):
        a, b, c, d = (marked(f"long {name}", isolation_wait_ms=SHORT_MS) for name in "abcd")

        def respond(call):
            if call.get("not_alone"):
                self.events.append("withdrawn")

        broker = Broker(self, taken(a, b), taken(c), taken(d), taken(job("other")), respond=respond)
        with self.assertLogs("fanfold") as logs:
            self.work(broker, concurrency=5)
            soon(lambda: broker.acked() and sum("has reached its limit" in line for line in logs.output) == 4)
        self.assertEqual(self.events[:2], ["run long a", "withdrawn"])
        self.assertEqual((broker.given_back(), set(broker.withdrawn())), ([], {"long a"}))
        self.assertEqual(
            [line.split(":")[2][:10] for line in logs.output if "pauses" in line], ["job long a", "job long b"]
        )

    def test_a_job_with_a_longer_limit_stays_alone_and_one_with_a_shorter_limit_goes_back(self):
        broker = Broker(self, taken(marked("long"), marked("b", isolation_wait_ms=SHORT_MS)))
        self.work(broker, concurrency=2)
        soon(lambda: broker.given_back() and self.events)
        self.assertEqual((self.events, broker.withdrawn(), len(broker.of("take"))), (["run long"], [], 1))

    @patch("fanfold._isolation.FOLLOW_WITHIN", 0)
    def test_a_later_marked_job_gets_a_pause_of_its_own(self):
        broker = Broker(self, taken(marked("long", isolation_wait_ms=SHORT_MS)))
        self.work(broker)
        soon(broker.withdrawn)
        self.release.set()
        soon(broker.acked)
        broker.takes.append(taken(marked("b", isolation_wait_ms=SHORT_MS)))
        soon(lambda: "b" in broker.acked())
        self.assertIn(["b"], [call["receipts"] for call in broker.of("extend") if call.get("alone")])
