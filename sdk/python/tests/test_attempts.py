"""How a worker reports the end of each attempt: isolation, shutdowns, hangs, lost takes, errors and histories."""

import asyncio
import pickle
import socket
import subprocess
import threading
import time
from datetime import datetime, timezone
from unittest.mock import patch
from urllib.parse import unquote

from fakes import LIMIT, Broker, FakeNodes, job, marked, problem, refusing, soon, taken, taken_at_05

from fanfold import Attempt, History, JobError, JobInfo, Message, Reject, RetryAfter, Snooze
from fanfold.testing import make_job


class PaperError(Exception):
    pass


@patch("fanfold._local_worker.START_WITHIN", LIMIT)
class AttemptsTest(FakeNodes):
    def setUp(self):
        self.ended = threading.Event()  # releases the handlers that hang
        self.addCleanup(self.ended.set)

    def verdict_for(self, response, handler, **options):
        """Runs a handler for one job, and returns the request with its verdict."""
        self.broker = broker = Broker(self, response)
        broker.work(handler, **options)

        def verdicts():
            return [call for call in broker.calls if "receipts" in call and call["action"] != "extend"]

        soon(verdicts)
        broker.close()
        call = verdicts()[0]
        return {name: value for name, value in call.items() if name not in ("port", "group", "receipts", "headers")}

    def test_a_marked_job_starts_beside_a_handler_that_hangs_and_is_not_reported_as_alone(self):
        broker = Broker(self, taken(job("hangs")))

        def handle(delivery):
            if delivery.name == "hangs":
                broker.takes += [taken(marked("a", isolation_wait_ms=50)), taken(job("later"))]
                self.ended.wait()

        broker.work(handle, concurrency=2, grace=0)
        soon(lambda: broker.acked() == ["a", "later"] and broker.of("extend"))
        self.ended.set()
        report = broker.of("extend")[0]
        self.assertEqual((report["receipts"], report["started"], report.get("alone")), (["a"], True, None))

    @patch("fanfold._leases.SIGNALS_APART", LIMIT)
    def test_errors_just_before_a_shutdown_hold_no_handler_and_are_interruptions_with_their_text(self):
        started = []

        def plain(delivery):
            started.append(delivery)
            raise PaperError("the pool is broken")

        async def awaited(delivery):
            plain(delivery)

        for method, handler in (("subscribe", plain), ("subscribe", awaited), ("subscribe_batch", plain)):
            with self.subTest(method=method, handler=handler.__name__):
                started.clear()
                broker = Broker(self, taken(job("a")), taken(job("b")), taken(job("c")))
                broker.work(handler, method)
                soon(lambda: len(started) == 3)
                self.assertEqual(broker.of("nack"), [])
                broker.close()
                nacks = {receipt: call for call in broker.of("nack") for receipt in call["receipts"]}
                self.assertEqual([nacks[receipt].get("interrupted") for receipt in "abc"], [True] * 3)
                error = nacks["a"]["error"]
                self.assertEqual((error["type"], error["message"]), (f"{__name__}.PaperError", "the pool is broken"))
                self.assertIn("in plain", error["stack"])

    def test_an_error_that_no_shutdown_follows_is_a_failure(self):
        self.assertNotIn("interrupted", self.verdict_for(taken(job("a")), lambda _: PaperError()))

    @patch("fanfold._leases.SIGNALS_APART", 2 * LIMIT)
    def test_a_chosen_verdict_does_not_wait_for_a_shutdown(self):
        for choice, want in ((Reject(), "reject"), (Snooze(1), "snooze"), (RetryAfter(1), "nack")):
            verdict = self.verdict_for(taken(job("a")), lambda _, choice=choice: choice)
            self.assertEqual((verdict["action"], verdict.get("interrupted")), (want, None))

    def test_an_error_after_the_grace_period_keeps_its_text(self):
        def handler(delivery):
            self.broker.stop.set()
            delivery.stopped.wait(LIMIT)
            raise PaperError("half done")

        verdict = self.verdict_for(taken(job("a")), handler, grace=0)
        self.assertEqual((verdict["interrupted"], verdict["error"]["message"]), (True, "half done"))

    def test_an_exit_in_a_handler_fails_its_job_and_ends_the_process_with_a_nonzero_status(self):
        other = "threading.Thread(target=queue.subscribe, args=('other', print)).start()"
        in_thread = "threading.Thread(target=queue.subscribe, args=('q', lambda _: sys.exit(0))).start()"
        for program, status in (
            ("queue.subscribe('q', lambda _: sys.exit(0))", 1),
            ("queue.subscribe('q', lambda _: sys.exit(3))", 3),
            ("queue.subscribe('q', print, decode=lambda _: sys.exit(256))", 1),
            ("async def handle(_): sys.exit()\nqueue.subscribe('q', handle)", 1),
            (f"{other}\nqueue.subscribe_batch('q', lambda _: sys.exit(None))", 1),
            (f"{in_thread}\nqueue.subscribe('other', print)", 1),
        ):

            def node(call, program=program):
                if call["action"] != "take":
                    return {"results": [{}]}
                is_ready = "other" not in program or any(seen["group"] == "other" for seen in self.calls)
                return taken(job("a")) if call["group"] == "q" and is_ready else taken()

            with self.subTest(program):
                with self.assertRaises(subprocess.CalledProcessError) as raised:
                    self.run_program(f"import sys\n{program}", node)
                self.assertEqual(raised.exception.returncode, status)
                self.assertEqual(self.first("nack")["error"]["type"], "SystemExit")
                self.assertNotIn("interrupted", self.first("nack"))

    def test_an_exit_leaves_other_subscriptions_running_if_the_main_thread_has_none(self):
        def leave(_):
            raise SystemExit

        other = Broker(self)
        other.work(lambda _: None)
        soon(lambda: other.of("take"))
        leaving = Broker(self, taken(job("a")))
        leaving.work(leave)
        soon(lambda: leaving.of("nack"))
        leaving.close()
        other.takes.append(taken(job("b")))
        soon(other.acked)

    def test_an_error_is_logged_as_a_failure_or_as_an_interruption(self):
        def fail(delivery):
            if delivery.name == "b":
                broker.stop.set()
            raise OSError("out of paper")

        broker = Broker(self, taken(job("a")))
        with self.assertLogs("fanfold") as logs:
            broker.work(fail)
            soon(lambda: broker.of("nack"))
            broker.takes.append(taken(job("b")))
            soon(lambda: sum("out of paper" in line for line in logs.output) == 2)
        self.assertEqual(
            [record.getMessage().partition(" at delivery")[0] for record in logs.records if record.exc_info],
            ["job a has failed", "job b is interrupted by the shutdown"],
        )

    def test_a_long_stack_trace_keeps_the_frame_of_the_handler_and_an_unreadable_reason_is_no_obstacle(self):
        class Unreadable(Exception):
            def __str__(self):
                raise AttributeError

        def even(depth):
            odd(depth)

        def odd(depth):
            if depth == 0:
                raise Reject(Unreadable())
            even(depth - 1)

        verdict = self.verdict_for(taken(job("a")), lambda _: even(50))
        self.assertEqual(verdict["action"], "reject")
        self.assertRegex(verdict["error"]["stack"], r"(?s)^[^\n]*in <lambda>\n.*\[…\].*raise Reject")

    @patch("fanfold._isolation.CONFIRM_WITHIN", LIMIT)
    def test_a_marked_job_waits_for_the_handlers_and_acks_of_all_clients_and_for_its_confirmation(self):
        events = []

        def confirm_slowly(call):
            if call["action"] == "ack":
                time.sleep(0.1)  # the marked job must not overtake this
                events.append("ack confirmed")

        def note_report(call):
            if call.get("alone"):
                events.append(f"report {call['receipts'][0]}")

        def handle_other(delivery):
            events.append(f"run {delivery.name}")
            if delivery.name == "other":
                own.takes.append(taken(job("prefetched"), marked("a", visibility_ms=900), marked("b")))
                soon(lambda: own.of("extend"))
                other.takes.append(taken(job("later")))

        def handle_own(batch):
            events.append(f"run {','.join(delivery.name for delivery in batch)}")
            time.sleep(0.02)  # time for another job to start by mistake
            events.append("end")

        other = Broker(self, taken(job("other")), respond=confirm_slowly)
        own = Broker(self, respond=note_report)
        other.work(handle_other)
        own.work(handle_own, "subscribe_batch", concurrency=4)
        soon(lambda: "run later" in events)
        # A late report is repeated, at any time.
        distinct = [event for i, event in enumerate(events) if event == "end" or event not in events[:i]]
        want = ["run other", "ack confirmed", "report a", "run a", "end", "report b", "run b", "end", "run later"]
        self.assertEqual(distinct, want)
        self.assertEqual(own.given_back(), ["prefetched"])
        self.assertNotIn("started", own.of("extend")[0])

    def test_a_marked_job_does_not_run_if_the_broker_refuses_its_start(self):
        started = []
        broker = Broker(self, taken(marked("a")), taken(job("b")), respond=refusing("extend", "lease_ended"))
        broker.work(lambda delivery: started.append(delivery.name))
        soon(broker.acked)
        self.assertEqual(started, ["b"])

    def test_a_shutdown_gives_a_waiting_marked_job_back(self):
        broker = Broker(self, taken(job("a")), taken(marked("b", visibility_ms=900)))
        broker.work(lambda _: soon(broker.given_back), concurrency=2)
        soon(lambda: broker.of("extend"))
        broker.close()
        self.assertEqual(broker.given_back(), ["b"])
        self.assertFalse(any("started" in call for call in broker.of("extend")))

    def test_a_marked_job_does_not_wait_for_a_handler_that_ignores_its_stop(self):
        def respond(call):
            return call["action"] == "extend" and call["receipts"] == ["hung"] and problem(409, "ran_too_long")

        broker = Broker(self, taken(job("hung", visibility_ms=900)), taken(marked("a")), respond=respond)
        broker.work(lambda delivery: delivery.name == "hung" and self.ended.wait(), concurrency=2)
        soon(broker.acked)
        self.assertEqual(broker.acked(), ["a"])

    def test_last_attempts_run_together_if_the_broker_isolates_jobs(self):
        both = threading.Barrier(2)
        broker = Broker(self, taken(job("a", last_attempt=True), job("b", last_attempt=True)))
        broker.work(lambda _: both.wait(LIMIT), concurrency=2)
        soon(lambda: len(broker.acked()) == 2)

    def test_at_0_5_a_second_last_attempt_goes_back_unstarted_and_runs_after_the_first(self):
        broker = Broker(self, taken_at_05(job("a", last_attempt=True), job("b", last_attempt=True)))
        broker.work(lambda _: soon(broker.given_back), concurrency=8)
        soon(broker.acked)
        broker.takes.append(taken_at_05(job("b", last_attempt=True)))
        soon(lambda: len(broker.acked()) == 2)
        self.assertEqual((broker.acked(), broker.given_back(), broker.of("snooze")), (["a", "b"], ["b"], []))

    def test_verdicts_after_the_grace_period(self):
        for name, end, want in (
            ("returns", lambda: None, ("nack", True)),
            ("fails", lambda: OSError("aborted"), ("nack", True)),
            ("never returns", self.ended.wait, ("nack", True)),
            ("snoozes", lambda: Snooze(0), ("snooze", None)),
            ("rejects", lambda: Reject("bad"), ("reject", None)),
        ):

            def handler(delivery, end=end):
                self.broker.stop.set()
                delivery.stopped.wait(LIMIT)
                return end()

            with self.subTest(name):
                verdict = self.verdict_for(taken(job("a")), handler, grace=0)
                self.assertEqual((verdict["action"], verdict.get("interrupted")), want)

    def test_an_async_handler_that_a_shutdown_cancels_is_interrupted(self):
        async def handler(_):
            self.broker.stop.set()
            await asyncio.sleep(LIMIT)

        self.assertTrue(self.verdict_for(taken(job("a")), handler, grace=0)["interrupted"])

    def test_verdicts_during_the_grace_period(self):
        for result, want in (
            (None, ("ack", None)),
            (OSError("out of paper"), ("nack", True)),
            (RetryAfter(1), ("nack", None)),
            (Reject("bad"), ("reject", None)),
            (Snooze(0), ("snooze", None)),
        ):
            seen = []

            def handler(delivery, result=result, seen=seen):
                seen.append(bool(delivery.shutdown))
                self.broker.stop.set()
                seen.extend((delivery.shutdown.wait(LIMIT), bool(delivery.stopped)))
                return result

            with self.subTest(want):
                verdict = self.verdict_for(taken(job("a")), handler)
                self.assertEqual(seen, [False, True, False])
                self.assertEqual((verdict["action"], verdict.get("interrupted")), want)

    def test_0_5_gets_no_field_that_it_would_refuse(self):
        def stopped(delivery):
            self.broker.stop.set()
            delivery.stopped.wait(LIMIT)

        failure = self.verdict_for(taken_at_05(job("a")), lambda _: OSError("out of paper"))
        self.assertEqual(failure, {"action": "nack", "reason": "OSError: out of paper"})
        self.assertEqual(list(self.verdict_for(taken_at_05(job("a")), stopped, grace=0)), ["action", "reason"])

    def test_a_redelivered_job_stops_the_handler_that_has_lost_its_lease_and_waits_for_it(self):
        events = []

        def handler(delivery):
            events.append(f"start {delivery.deliveries}")
            if delivery.deliveries == 1:
                soon(lambda: delivery.stopped and broker.of("extend"))
                events.append(delivery.stop_reason.code)

        broker = Broker(self, taken(job("a")), taken(job("a2", job="a", deliveries=2, visibility_ms=900)))
        broker.work(handler, concurrency=2)
        soon(broker.acked)
        self.assertEqual((events, broker.acked()), (["start 1", "lease_ended", "start 2"], ["a2"]))
        self.assertEqual(broker.of("snooze"), [])

    def test_a_batch_handler_that_sees_a_stop_acknowledges_no_other_job(self):
        def handle(batch):
            if len(batch) == 2:
                soon(lambda: batch[0].stopped)

        broker = Broker(self, taken(job("a"), job("b")), taken(job("a2", job="a", deliveries=2)))
        broker.work(handle, "subscribe_batch", concurrency=2)
        soon(lambda: any(call["receipts"] == ["b"] and call.get("interrupted") for call in broker.of("nack")))
        self.assertNotIn("b", broker.acked())

    def test_a_batch_handler_that_raises_because_of_a_stop_fails_no_other_job(self):
        def handle(batch):
            if len(batch) == 2:
                soon(lambda: batch[0].stopped)
                raise PaperError("stopped")

        def nacks_of_b():
            return [call for call in broker.of("nack") if "b" in call["receipts"]]

        broker = Broker(self, taken(job("a"), job("b")), taken(job("a2", job="a", deliveries=2)))
        broker.work(handle, "subscribe_batch", concurrency=2)
        soon(nacks_of_b)
        self.assertTrue(nacks_of_b()[0].get("interrupted"))

    def test_last_attempts_that_went_back_are_taken_one_per_handler_and_then_batches_again(self):
        a, b, c, b2, c2 = (job(name, last_attempt=True) for name in ("a", "b", "c", "b2", "c2"))
        broker = Broker(self, taken(a, b, c), taken(b2), taken(c2))
        broker.work(lambda _: None, "subscribe_batch", concurrency=1, batch_size=10)
        soon(lambda: len(broker.of("take")) >= 4 and len(broker.given_back()) == 2)
        self.assertEqual([call["max"] for call in broker.of("take")[:4]], ["10", "1", "1", "10"])

    def test_a_job_that_hangs_runs_again_until_it_has_half_of_the_handlers_and_then_fails(self):
        started = []

        def attempt(n):
            return taken(job(f"a{n}", job="a", deliveries=n, visibility_ms=900))

        def hang(delivery):
            started.append(delivery.deliveries)
            delivery.stopped.wait(LIMIT)
            broker.takes.append(attempt(delivery.deliveries + 1))
            self.ended.wait()

        broker = Broker(self, attempt(1), respond=refusing("extend", "ran_too_long"))
        broker.work(hang, concurrency=4)
        soon(lambda: broker.of("nack"))
        self.assertEqual((started, broker.of("nack")[0]["receipts"], broker.of("snooze")), ([1, 2], ["a3"], []))
        self.assertIn("still hang in 2 of this worker's 4 handlers", broker.of("nack")[0]["reason"])

    def hanging_batch(self, concurrency):
        """Returns the broker and the handler's calls, once a batch of "good" and "bad" hangs because of "bad"."""
        calls = []

        def handle(batch):
            names = [delivery.name for delivery in batch]
            if "bad" in names:
                soon(lambda: all(delivery.stopped for delivery in batch))
            calls.append(names)
            if "bad" in names:
                self.ended.wait()

        first = taken(job("good", visibility_ms=900), job("bad", visibility_ms=900))
        broker = Broker(self, first, respond=refusing("extend", "ran_too_long"))
        broker.work(handle, "subscribe_batch", concurrency=concurrency)
        soon(lambda: calls)
        return broker, calls

    def test_a_job_is_not_blamed_for_a_hanging_batch_that_has_half_of_the_handlers(self):
        broker, _ = self.hanging_batch(concurrency=2)
        broker.takes.append(taken(job("good2", job="good")))
        soon(lambda: broker.acked() or broker.of("nack"))
        self.assertEqual(broker.acked(), ["good2"])

    def test_the_jobs_of_a_hanging_batch_are_retried_alone_and_only_the_bad_one_fails(self):
        broker, calls = self.hanging_batch(concurrency=3)
        broker.takes.append(taken(job("good2", job="good"), job("bad2", job="bad", visibility_ms=900)))
        soon(lambda: ["bad"] in calls and broker.acked())
        broker.takes.append(taken(job("bad3", job="bad")))
        soon(lambda: broker.of("nack"))
        self.assertEqual((broker.acked(), broker.of("nack")[0]["receipts"]), (["good2"], ["bad3"]))
        self.assertIn("still hang in 2 of this worker's 3 handlers", broker.of("nack")[0]["reason"])

    def test_an_attempt_counts_if_it_runs_too_long_while_it_waits_for_an_earlier_handler(self):
        again = job("a2", job="a", visibility_ms=900)
        broker = Broker(self, taken(job("a")), taken(again), respond=refusing("extend", "ran_too_long"))
        broker.work(lambda _: self.ended.wait(), concurrency=2)
        soon(lambda: broker.of("nack"))
        self.assertEqual(broker.of("nack")[0]["receipts"], ["a2"])
        self.assertIn("ran_too_long", broker.of("nack")[0]["reason"])

    def test_each_take_has_its_own_id_and_a_lost_one_is_abandoned_also_during_a_shutdown(self):
        def respond(call):
            if call["action"] == "abandon" and not broker.stop.is_set():
                broker.stop.set()
                return problem(503, "unavailable")
            return None

        broker = Broker(self, taken(), {"status": 502}, respond=respond)
        broker.queue.subscribe("q", print, stop=broker.stop)
        ids = [call["headers"]["Fanfold-Take-Id"] for call in broker.of("take")]
        self.assertEqual(len(set(ids)), len(ids))
        self.assertEqual([call["take"] for call in broker.of("abandon")], [ids[1], ids[1]])

    @patch("fanfold._takes.OPEN_TAKE", 0)
    def test_a_shutdown_abandons_a_take_that_stays_open(self):
        def respond(call):
            if call["action"] == "take":
                broker.stop.set()
                soon(lambda: broker.of("abandon"))

        broker = Broker(self, respond=respond)
        broker.queue.subscribe("q", print, stop=broker.stop)
        self.assertEqual(broker.of("abandon")[0]["take"], broker.of("take")[0]["headers"]["Fanfold-Take-Id"])

    def test_a_worker_goes_on_if_0_5_refuses_to_abandon_a_take(self):
        broker = Broker(self, {"status": 502}, taken_at_05(job("a")), respond=refusing("abandon", "conflict"))
        broker.work(lambda _: None)
        soon(broker.acked)
        broker.close()
        self.assertEqual(len(broker.of("abandon")), 1)

    @patch("sys.argv", ["/srv/mäiler/__main__.py"])
    def test_a_worker_sends_its_name_and_a_job_has_its_attempt(self):
        attempts = []
        broker = Broker(self, taken(job("a", deliveries=5, attempt=2)), taken_at_05(job("b", deliveries=3)))
        broker.work(lambda delivery: attempts.append(delivery.attempt))
        soon(lambda: len(broker.acked()) == 2)
        headers = broker.of("take")[0]["headers"]
        self.assertEqual(attempts, [2, 3])
        self.assertEqual(unquote(headers["Fanfold-Worker"]), f"mäiler on {socket.gethostname()}")
        self.assertEqual(headers["Fanfold-Isolation"], "true")

    def test_a_nack_has_the_type_the_message_the_cause_and_the_frames_of_the_program(self):
        def print_page(_):
            try:
                raise KeyError("tray")
            except KeyError as cause:
                raise PaperError("out of paper") from cause

        error = self.verdict_for(taken(job("a")), print_page)["error"]
        self.assertEqual((error["type"], error["message"]), (f"{__name__}.PaperError", "out of paper"))
        self.assertRegex(error["stack"], r"(?s)KeyError: 'tray'.*in print_page\n *raise PaperError")
        self.assertNotIn("_handlers.py", error["stack"])

    def test_a_long_error_keeps_both_ends_of_its_message_and_its_last_frames(self):
        def descend(depth):
            if depth == 0:
                raise Reject(f"first {'é' * 100_000} last")
            step(depth - 1)

        def step(depth):  # Python would abbreviate a direct recursion
            descend(depth)

        verdict = self.verdict_for(taken(job("a")), lambda _: descend(100))
        message = verdict["error"]["message"]
        stack = verdict["error"]["stack"]
        self.assertEqual((verdict["action"], verdict["error"]["type"]), ("reject", "Reject"))
        self.assertRegex(message, r"^first é+ \[…\] é+ last$")
        self.assertRegex(stack, r"(?s)^  File .*raise Reject")
        self.assertRegex(stack, r"\n  \[…\]\n  File ")  # whole frames are cut
        self.assertLessEqual(len(message.encode()), 600)
        self.assertLessEqual(len(stack.encode()), 1500)

    def test_a_job_is_looked_up_with_its_history(self):
        shown = {"started": 1000, "duration_ms": 20, "worker": "w", "outcome": "failed", "counted": True}
        history = {"attempts": [{**shown, "error": {"message": "no"}}], "omitted": 2}
        dead = {"job": "q:0:0", "state": "dead", "deliveries": 1, "last_failure": "no", "history": history}
        finished = {"job": "q:0:1", "state": "finished", "deliveries": 0}
        responses = {"/v1/jobs/q:0:0?group=g": dead, "/v1/jobs/q:0:1": finished}
        queue = self.fake(lambda call: responses[unquote(call["path"])])
        started = datetime.fromtimestamp(1, timezone.utc)
        attempt = Attempt(started, 0.02, "w", "failed", True, JobError("", "no", ""), trimmed=False, redriven=False)
        self.assertEqual(queue.job("q:0:0", group="g"), JobInfo("q:0:0", "dead", 1, "no", History([attempt], 2)))
        self.assertEqual(queue.job("q:0:1").history, History([], 0))

    def test_publish_and_publish_batch_report_duplicates(self):
        def respond(call):
            return {"results": [{"job": "q:0:0", "duplicate": m["value"] == "old"} for m in call["messages"]]}

        queue = self.fake(respond)
        self.assertIs(queue.publish("q", "old", id="a").duplicate, True)
        results = queue.publish_batch("q", [Message("new", id="b"), Message("old", id="a")])
        self.assertEqual([result.duplicate for result in results], [False, True])

    def test_make_job_has_all_fields_of_a_job(self):
        made = make_job("x", attempt=3)
        self.assertEqual((made.attempt, made.deliveries, bool(made.shutdown)), (3, 3, False))
        made.shutdown.set()
        self.assertTrue(made.shutdown)
        self.assertEqual(pickle.loads(pickle.dumps(made)).attempt, 3)
