"""Handlers that succeed after their lease has ended."""

import threading
import time
from unittest.mock import patch

from fakes import LIMIT, Broker, FakeNodes, job, marked, problem, refusing, soon, taken

from fanfold._handlers import current_worker


def await_stop_unseen(delivery):
    threading.Event.wait(delivery.stopped, LIMIT)  # the library does not notice this way of waiting


def refusing_acks_of(receipt, code):
    def respond(call):
        if receipt in call.get("ack", ()):
            return {"acks": [{"error": problem(409, code)}], **taken()}
        return call["action"] == "ack" and receipt in call["receipts"] and {"results": [{"error": problem(409, code)}]}

    return respond


@patch("fanfold._local_worker.START_WITHIN", LIMIT)
class LateAckTest(FakeNodes):
    def answers_after(self, code, handler):
        """Returns the acks and the number of nacks for a job whose extension is refused with a code."""
        broker = Broker(self, taken(job("a", visibility_ms=900)), respond=refusing("extend", code))
        broker.work(handler)
        soon(lambda: len(broker.of("take")) > 1)
        broker.close()
        return broker.acked(), len(broker.of("nack"))

    def test_only_a_success_that_has_not_seen_the_end_of_its_lease_is_acked_and_nothing_is_nacked_late(self):
        def fail(delivery):
            await_stop_unseen(delivery)
            raise OSError

        self.assertEqual(self.answers_after("lease_ended", await_stop_unseen), (["a"], 0))
        self.assertEqual(self.answers_after("lease_ended", lambda delivery: delivery.stopped.wait(LIMIT)), ([], 0))
        self.assertEqual(self.answers_after("lease_ended", fail), ([], 0))
        self.assertEqual(self.answers_after("cancelled", await_stop_unseen), ([], 1))
        self.assertEqual(self.answers_after("ran_too_long", await_stop_unseen), (["a"], 0))
        self.assertEqual(self.answers_after("ran_too_long", lambda delivery: delivery.stopped.wait(LIMIT)), ([], 1))

    def test_a_handler_is_stopped_at_the_maximum_running_time(self):
        slow = job("a", visibility_ms=3_600_000, max_running_ms=100)
        broker = Broker(self, taken(slow), respond=refusing("extend", "ran_too_long"))
        with patch("fanfold._leases.EXTEND_WITHIN", 3600):
            broker.work(lambda delivery: delivery.stopped.wait(LIMIT))
            soon(lambda: broker.of("nack"))

    def test_an_async_handler_that_returns_before_its_cancellation_arrives_is_acked(self):
        async def block(delivery):
            soon(lambda: any(call.task is None for call in current_worker.get()._running) and delivery._lease.lost)

        self.assertEqual(self.answers_after("lease_ended", block), (["a"], 0))

    @patch("fanfold._local_worker.STUCK_AFTER", 0)
    def test_a_handler_that_can_still_be_acked_is_not_stuck(self):
        def handle(delivery):
            await_stop_unseen(delivery)
            self.assertFalse(delivery.shutdown.wait(0.3))

        self.assertEqual(self.answers_after("lease_ended", handle), (["a"], 0))

    def test_a_return_after_a_seen_stop_is_logged(self):
        with self.assertLogs("fanfold") as logs:
            self.answers_after("lease_ended", lambda delivery: delivery.stopped.wait(LIMIT))
            soon(lambda: any("job a is not acknowledged" in line for line in logs.output))

    def test_a_redelivery_that_waits_for_a_success_goes_back_before_the_earlier_ack_is_repeated(self):
        for again in (job, marked):
            with self.subTest(again.__name__):
                self.check_waiting_redelivery(again("a2", job="a", deliveries=2))

    def check_waiting_redelivery(self, redelivery):
        started = []
        events = []
        refuse = refusing_acks_of("a", "lease_ended")

        def respond(call):
            if call["action"] == "take":
                events.append("take")
                time.sleep(0.1)  # in place of a long poll, which would get a job that goes back
                events.append("take ends")
            elif call.get("not_started"):
                events.append("give back")
            elif "give back" in events and call["action"] == "ack":
                events.append(f"ack {call['receipts']}")
            return "give back" not in events and refuse(call)

        def handle(delivery):
            started.append(delivery.deliveries)
            await_stop_unseen(delivery)
            soon(lambda: len(broker.of("take")) > 2)

        broker = Broker(self, taken(job("a")), taken(redelivery), respond=respond)
        broker.work(handle, concurrency=4)
        soon(lambda: "give back" in events and "take" in events[events.index("give back") :])
        broker.close()
        at = events.index("give back")
        self.assertEqual(list(dict.fromkeys(events[at - 1 :]))[:4], ["take ends", "give back", "ack ['a']", "take"])
        self.assertEqual((started, set(broker.acked())), ([1], {"a"}))

    def test_a_further_redelivery_by_the_open_take_goes_back_too(self):
        started = []
        refuse = refusing_acks_of("a", "lease_ended")

        def respond(call):
            if call["action"] == "take" and len(broker.of("take")) == 3:
                soon(lambda: any("is sent again" in line for line in logs.output))
                return taken(job("a3", job="a", deliveries=3))
            return not broker.given_back() and refuse(call)

        def handle(delivery):
            started.append(delivery.deliveries)
            soon(lambda: len(broker.of("take")) > 2)

        with self.assertLogs("fanfold") as logs:
            broker = Broker(self, taken(job("a")), taken(job("a2", job="a", deliveries=2)), respond=respond)
            broker.work(handle, concurrency=4)
            soon(lambda: len(broker.given_back()) + len(started) == 3)
        self.assertEqual((started, sorted(broker.given_back())), ([1], ["a2", "a3"]))

    def test_a_job_with_the_name_of_a_success_runs_if_the_broker_refuses_the_earlier_ack(self):
        for code, given_back in (("lease_ended", ["a2"]), ("ran_too_long", [])):
            with self.subTest(code), self.assertLogs("fanfold") as logs:
                started = []
                broker = Broker(self, taken(job("a")), respond=refusing_acks_of("a", code))
                broker.work(lambda delivery, started=started: started.append(delivery.deliveries))
                soon(lambda logs=logs: any("is refused" in line for line in logs.output))
                broker.takes += [taken(job(receipt, job="a", deliveries=2)) for receipt in (*given_back, "a3")]
                soon(lambda broker=broker: "a3" in broker.acked())
                self.assertEqual((started, broker.given_back()), ([1, 2], given_back))
                self.assertNotIn("a2", broker.acked())

    def test_a_marked_redelivery_that_waits_for_a_failure_goes_back(self):
        started = []

        def fail(delivery):
            started.append(delivery.deliveries)
            await_stop_unseen(delivery)
            raise OSError

        broker = Broker(self, taken(job("a")), taken(marked("a2", job="a", deliveries=2)))
        broker.work(fail, concurrency=4)
        soon(lambda: broker.given_back() or len(started) > 1)
        self.assertEqual((started, broker.given_back()), ([1], ["a2"]))
