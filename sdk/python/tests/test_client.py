"""Answers and timings that real nodes do not give on demand. The scenarios with real nodes are in interop."""

import asyncio
import threading
from contextvars import ContextVar
from unittest.mock import patch

from fakes import LIMIT, OK, FakeNodes, endless, jobs, problem

from fanfold import BatchError, Fanfold, FanfoldError, Message, Reject, Snooze
from fanfold.testing import make_job


class ClientTest(FakeNodes):
    def test_a_publish_that_is_surely_not_stored_goes_to_the_next_node(self):
        self.fake(lambda _: problem(503, "unavailable", not_stored=True), lambda _: OK).publish("q", 1)
        self.assertEqual(["repeat" in call for call in self.calls], [False, False])

    def test_an_uncertain_publish_is_repeated_only_with_an_id(self):
        queue = self.fake(lambda call: problem(400, "invalid") if "repeat" in call else problem(503, "unavailable"))
        for job_id in (None, "a"):
            with self.assertRaises(FanfoldError) as raised:
                queue.publish("q", 1, id=job_id)
            self.assertEqual(raised.exception.code, "uncertain")
        self.assertEqual(["repeat" in call for call in self.calls], [False, False, True])

    def test_an_uncertain_publish_is_repeated_with_its_token(self):
        stored = {**OK, "level": 15}
        answers = iter(
            [stored, problem(503, "unavailable"), problem(503, "unavailable", not_stored=True), stored, stored]
        )
        queue = self.fake(lambda _: next(answers))
        for value in range(3):
            queue.publish("q", value)
        tokens = [call["headers"].get("Fanfold-Retry-Token") for call in self.calls]
        name = tokens[1].removesuffix(".0")
        self.assertEqual(tokens, [None, f"{name}.0", f"{name}.0", f"{name}.0", f"{name}.1"])
        self.assertEqual(["repeat" in call for call in self.calls], [False, False, True, True, False])

    def test_a_late_publish_is_copied_whole_with_a_token_and_otherwise_only_with_an_id(self):
        for level, want in ((14, ["a"]), (15, ["a", "b"])):
            copied = threading.Event()

            def answer(call, level=level, copied=copied):
                if "repeat" in call:
                    copied.set()
                elif len(call["messages"]) > 1:
                    copied.wait(LIMIT)
                return {"results": OK["results"] * len(call["messages"]), "level": level}

            queue = self.fake(answer)
            queue.publish("q", "first")
            queue.publish_batch("q", [Message("a", id="a"), Message("b")])
            original, copy = self.calls[1:3]
            self.assertEqual([message["value"] for message in copy["messages"]], want)
            self.assertEqual(copy["headers"].get("Fanfold-Retry-Token"), original["headers"].get("Fanfold-Retry-Token"))

    def test_a_batch_that_no_try_can_store_is_split(self):
        refusal = {"error": problem(413, "too_large")}
        stored = {**OK, "level": 15}
        answers = iter([stored, problem(503, "unavailable"), {"results": [refusal] * 2, "level": 15}, stored, stored])
        queue = self.fake(lambda _: next(answers))
        queue.publish("q", "first")
        queue.publish_batch("q", map(Message, "ab"))
        self.assertEqual([len(call["messages"]) for call in self.calls], [1, 2, 2, 1, 1])

    def test_a_bad_message_fails_alone(self):
        queue = self.fake(lambda call: problem(400, "invalid") if "bad" in str(call["messages"]) else OK)
        with self.assertRaises(BatchError) as raised:
            queue.publish_batch("q", map(Message, ["a", "bad", "c"]))
        self.assertEqual([isinstance(r, FanfoldError) for r in raised.exception.results], [False, True, False])

    def test_jobs_that_arrive_during_a_shutdown_go_back_unstarted(self):
        stop = threading.Event()

        def answer(call):
            stop.set()
            return jobs(90_000, "a") if call["action"] == "take" else OK

        self.fake(answer).subscribe("q", print, stop=stop)
        self.assertTrue(self.first("nack")["not_started"])

    def test_an_extension_passes_a_node_that_hangs_and_a_stopped_job_is_not_acked(self):
        ended = threading.Event()
        self.addCleanup(ended.set)

        def hang(call):
            if call["action"] == "extend":
                ended.wait()
            return OK

        self.work(jobs(3000, "a"), lambda job: job.stopped.wait(LIMIT), hang, lambda _: problem(409, "cancelled"))
        self.assertIn("cancelled", self.first("nack")["reason"])

    def test_a_job_whose_time_out_has_passed_on_the_way_is_not_started(self):
        started = []
        self.work(jobs(0.001, "a"), started.append, lambda _: problem(409, "lease_ended"))
        self.assertEqual((started, self.first("extend")["receipts"]), ([], ["a"]))
        self.work(jobs(0.001, "a"), started.append, lambda _: problem(409, "cancelled"))
        self.assertEqual((started, self.first("nack")["not_started"]), ([], True))

    def test_jobs_behind_a_handler_that_blocks_its_loop_go_back(self):
        returned = threading.Event()

        async def block(_):
            returned.wait(LIMIT)

        self.work(jobs(90_000, "a", "b"), block, lambda _: returned.set() or OK, concurrency=2)
        self.assertIn("b", self.first("nack")["receipts"])

    def test_a_wrapped_coroutine_runs_and_can_snooze(self):
        async def snooze():
            await asyncio.sleep(0)
            raise Snooze(2)

        self.work(jobs(90_000, "a"), lambda _: snooze(), lambda _: OK)
        self.assertEqual(self.first("snooze")["delay"], "2000ms")

    def test_a_worker_reports_a_broker_before_0_5_and_gives_its_jobs_back_unstarted(self):
        taken = jobs(0, "a")
        del taken["messages"][0]["visibility_ms"]
        del taken["messages"][0]["job"]
        started = []
        with self.assertRaisesRegex(FanfoldError, "older than Fanfold 0.5 and must be upgraded") as raised:
            self.fake(lambda call: taken if call["action"] == "take" else OK).subscribe("q", started.append)
        self.assertEqual(raised.exception.code, "broker_too_old")
        self.assertEqual(started, [])
        self.assertTrue(self.first("nack")["not_started"])

    def test_a_publisher_reports_a_broker_before_0_5_that_refuses_a_repeat(self):
        refusal = problem(400, "invalid", detail='there is no parameter "repeat" here; there are: none')
        queue = self.fake(lambda call: refusal if "repeat" in call else problem(503, "unavailable"))
        with self.assertRaisesRegex(FanfoldError, "must be upgraded") as raised:
            queue.publish("q", 1, id="a")
        self.assertEqual(raised.exception.code, "uncertain")

    def test_a_publisher_reports_a_broker_before_0_5_that_names_no_job(self):
        queue = self.fake(lambda _: {"results": [{"partition": 0, "offset": 0}]})
        with self.assertRaisesRegex(FanfoldError, "may be stored, but .* must be upgraded") as raised:
            queue.publish("q", 1)
        self.assertEqual(raised.exception.code, "uncertain")

    def test_a_cluster_below_the_feature_level_of_0_5_is_too_old(self):
        refusal = problem(503, "unavailable", detail="this needs feature level 11, and the cluster has 10")
        with self.assertRaises(FanfoldError) as raised:
            self.fake(lambda _: refusal).subscribe("q", print)
        self.assertEqual(raised.exception.code, "broker_too_old")

    def test_other_refusals_do_not_make_a_broker_too_old(self):
        unknown_option = problem(400, "invalid", detail='unknown field "repeat"')
        for answer in (problem(403, "denied"), problem(404, "not_found"), unknown_option, {"status": 404}):
            with self.assertRaises(FanfoldError) as raised:
                self.fake(lambda _, answer=answer: answer).subscribe("q", print)
            self.assertEqual(raised.exception.code, answer.get("code", "invalid"))

    def test_a_forked_child_has_its_own_connection_and_leaves_that_of_its_parent_alone(self):
        program = """
queue.publish("q", 1)
if os.fork():
    os.wait()
queue.publish("q", 2)
"""
        self.assertEqual(self.run_program(program, lambda _: OK), "")
        before, child, after = (call["port"] for call in self.calls)
        self.assertNotIn(child, (before, after))

    def test_calls_share_a_loop_but_no_context(self):
        user = ContextVar("user", default=None)
        stop = threading.Event()
        seen = []

        async def note(token):
            seen.append((asyncio.get_running_loop(), token.old_value))
            if len(seen) == 2:
                stop.set()
            raise Snooze(-0.003)

        self.fake(endless).subscribe("q", lambda _: note(user.set("ada")), stop=stop)
        self.assertEqual(seen[0], seen[1])
        self.assertEqual(self.first("snooze")["delay"], "0ms")

    @patch("fanfold._local_worker.STUCK_AFTER", 0)
    @patch("fanfold._worker.STOP_WITHIN", 0)
    @patch("fanfold._leases.EXTEND_WITHIN", 0)
    def test_a_worker_whose_handlers_are_all_stuck_ends(self):
        ended = threading.Event()
        self.addCleanup(ended.set)
        queue = self.fake(lambda call: problem(409, "ran_too_long") if call["action"] == "extend" else endless(call))
        with self.assertRaisesRegex(FanfoldError, "still run"):
            queue.subscribe("q", lambda _: ended.wait())

    def test_a_handler_that_returns_a_class_ends_the_worker_without_an_ack(self):
        with self.assertRaisesRegex(TypeError, "raise it"):
            self.fake(endless).subscribe("q", lambda _: Reject)
        self.assertEqual(self.first("nack")["receipts"], ["a"])

    def test_stopped_is_true_only_when_it_is_set(self):
        job = make_job(1)
        self.assertFalse(job.stopped)
        job.stopped.set()
        self.assertTrue(job.stopped)

    def test_mistakes_with_tls_are_explained(self):
        with self.assertRaisesRegex(TypeError, "tls must be an SSLContext"):
            Fanfold(["https://localhost:9094"], tls="ca.crt")
        queue = self.fake(lambda _: {"status": 400, "text": "Client sent an HTTP request to an HTTPS server."})
        with self.assertRaisesRegex(FanfoldError, "uses TLS, so its address must begin with https://") as raised:
            queue.publish("q", 1)
        self.assertEqual(raised.exception.code, "invalid")

    def test_a_foreign_answer_is_fatal_only_from_all_addresses_and_before_a_success(self):
        page = {"status": 404}
        with self.assertRaisesRegex(FanfoldError, "not a response of Fanfold"):
            self.fake(lambda _: page, lambda _: page).publish("q", 1)
        self.assertEqual(len(self.calls), 2)
        answers = iter([OK, page, OK])
        queue = self.fake(lambda _: page, lambda _: next(answers))
        queue.publish("q", 1)
        queue.publish("q", 2)

    def test_a_refused_token_is_fetched_again(self):
        answers = iter([problem(401, "unauthenticated"), OK])
        self.fake(lambda _: next(answers))
        with Fanfold(self.urls, token=lambda: "secret") as queue:
            self.assertEqual(queue.publish("q", 1).name, "q:0:0")

    def test_a_signal_and_its_echo_stop_workers_in_threads_and_later_ones(self):
        program = """
fanfold._signals.ECHO = 60
async def handle(job):
    signal.raise_signal(signal.SIGTERM)
    signal.raise_signal(signal.SIGTERM)
threading.Thread(target=queue.subscribe, args=("other", lambda job: fanfold.Snooze(1))).start()
queue.subscribe("q", handle)
queue.subscribe("later", print)
"""
        self.run_program(program, endless)
        self.assertEqual(self.first("ack")["group"], "q")
        self.assertNotIn("later", [call["group"] for call in self.calls])

    def test_a_logging_handler_and_atexit_can_publish(self):
        program = """
atexit.register(queue.publish, "q", 3)
logged = threading.Event()
class Mail(logging.Handler):
    def emit(self, record):
        queue.publish("q", 2)
        logged.set()
logging.getLogger().addHandler(Mail())
queue.publish("q", 1)
logged.wait()
"""
        answers = iter([{"results": [{"job": "q:0:0", "warning": "no queue"}]}])
        self.assertEqual(self.run_program(program, lambda _: next(answers, OK)), "")
        self.assertEqual([call["messages"][0]["value"] for call in self.calls], ["1", "2", "3"])

    @patch("fanfold._publisher.MAX_BATCH", 1)
    def test_only_other_keys_overtake_a_slow_publish(self):
        overtaken = threading.Event()
        stored = []

        def answer(call):
            value = call["messages"][0]["value"]
            if value == "a1":
                overtaken.wait(LIMIT)
            stored.append(value)
            overtaken.set()
            return OK

        self.fake(answer).publish_batch("q", [Message(value, key=value[0]) for value in ("a1", "a2", "b1")])
        self.assertEqual(stored, ["b1", "a1", "a2"])

    def test_an_answer_leaves_a_node_that_holds_it(self):
        passed = threading.Event()
        self.addCleanup(passed.set)
        self.work(jobs(90_000, "a"), lambda _: Reject(), lambda _: passed.wait() and OK, lambda _: passed.set() or OK)
        self.assertTrue(passed.is_set())

    @patch("fanfold._leases.FAILOVER", 0)
    def test_a_return_after_an_outage_is_an_ack_unless_the_handler_has_seen_the_stop(self):
        def work_through_outage(wait):
            started = threading.Event()

            def handler(job):
                started.set()
                self.assertTrue(wait(job.stopped, LIMIT))

            def node(call):
                return problem(503, "unavailable") if call["action"] == "extend" and started.is_set() else OK

            self.work(jobs(1000, "a"), handler, node)

        work_through_outage(threading.Event.wait)  # the library does not notice this way of waiting
        self.assertEqual(self.first("ack")["receipts"], ["a"])
        work_through_outage(lambda stopped, limit: stopped.wait(limit))
        self.assertIn("not extended in time", self.first("nack")["reason"])
