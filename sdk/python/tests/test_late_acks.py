"""Handlers that succeed after their lease has ended."""

import threading
from unittest.mock import patch

from fakes import LIMIT, Broker, FakeNodes, job, marked, problem, refusing, soon, taken

from fanfold._worker import current_worker


def await_stop_unseen(delivery):
    threading.Event.wait(delivery.stopped, LIMIT)  # the library does not notice this way of waiting


def refusing_acks_of(receipt, code):
    def respond(call):
        if receipt in call.get("ack", ()):
            return {"acks": [{"error": problem(409, code)}], **taken()}
        return call["action"] == "ack" and receipt in call["receipts"] and {"results": [{"error": problem(409, code)}]}

    return respond


@patch("fanfold._worker.START_WITHIN", LIMIT)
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
        self.assertEqual(self.answers_after("ran_too_long", await_stop_unseen), ([], 1))

    def test_an_async_handler_that_returns_before_its_cancellation_arrives_is_acked(self):
        async def block(delivery):
            soon(lambda: any(call.task is None for call in current_worker.get()._running) and delivery._lease.lost)

        self.assertEqual(self.answers_after("lease_ended", block), (["a"], 0))

    @patch("fanfold._worker.STUCK_AFTER", 0)
    def test_a_handler_that_can_still_be_acked_is_not_stuck(self):
        def handle(delivery):
            await_stop_unseen(delivery)
            self.assertFalse(delivery.shutdown.wait(0.3))

        self.assertEqual(self.answers_after("lease_ended", handle), (["a"], 0))

    def test_a_redelivery_that_waits_for_the_handler_is_acked_and_does_not_run(self):
        for again in (job, marked):
            started = []

            def handle(delivery, started=started):
                started.append(delivery.deliveries)
                await_stop_unseen(delivery)

            broker = Broker(self, taken(job("a")), taken(again("a2", job="a", deliveries=2)))
            broker.work(handle, concurrency=4)
            soon(lambda broker=broker: "a2" in broker.acked())
            self.assertEqual(started, [1])

    def test_a_redelivery_after_a_refused_ack_runs_only_after_a_stop_or_a_rewind(self):
        for code, deliveries, want in (
            ("lease_ended", 2, [1]),
            ("ran_too_long", 2, [1, 2]),
            ("lease_ended", 1, [1, 1]),
        ):
            with self.subTest(code=code, deliveries=deliveries), self.assertLogs("fanfold") as logs:
                started = []
                broker = Broker(self, taken(job("a")), respond=refusing_acks_of("a", code))
                broker.work(lambda delivery, started=started: started.append(delivery.deliveries))
                soon(lambda logs=logs: any("is refused" in line for line in logs.output))
                broker.takes.append(taken(job("a2", job="a", deliveries=deliveries)))
                soon(lambda broker=broker: "a2" in broker.acked())
                self.assertEqual(started, want)
